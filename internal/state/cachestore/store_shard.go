package cachestore

import (
	"context"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
)

// This file has the response cache of pipelines that stay on a cluster, unlike a single run, whose cache is in a
// directory. It is stored in one shard, which the leader assigns to a node and package shardhost replicates. Package
// consensus calls the cached responses "answers".

// ownershipTimeout is how long a request from a client of the cache waits for this node to learn that it owns the
// shard, and for the shard's backup to accept this node as the owner.
const ownershipTimeout = 2 * time.Second

// shardStore locates the response cache's shard. While this node owns the shard, shardStore runs the storeServer that
// serves the cache's lookups and writes for all nodes.
type shardStore struct {
	service        *Service
	creationNeeded chan struct{} // signals that a role needs the shard, and the cluster state has none

	mu     sync.Mutex // protects server
	server *storeServer
}

// cacheShard returns the response cache's shard in a cluster state, or the zero value if there is none.
func cacheShard(current *state.State) state.Shard {
	if current.ResponseCache == nil || len(current.ResponseCache.Shards) == 0 {
		return state.Shard{}
	}
	return current.ResponseCache.Shards[0]
}

// locate returns the location of the shard's owner. If the shard does not exist yet, it triggers its creation.
func (sh *shardStore) locate() storeLocation {
	state := sh.service.cfg.ClusterLog.State()
	if state.ResponseCache == nil {
		wait.Notify(sh.creationNeeded)
	}
	// The constant storeShard says that the cache is in the shard, and not in a directory.
	return storeLocation{cacheShard(state).Owner.Node, storeShard}
}

// proposeCreation proposes the shard to the cluster's log. It does not retry, because a waiting role signals
// creationNeeded again.
func (sh *shardStore) proposeCreation(ctx context.Context) {
	cfg := &sh.service.cfg
	if cfg.ClusterLog.State().ResponseCache == nil {
		err := cfg.ClusterLog.Propose(ctx, state.CreateResponseCache()) // the log entry that creates the cache's shard
		cfg.Log.Debug("a shard for responses was proposed", "err", err)
	}
}

// currentServer returns the server for this node's current ownership of the shard, and starts one if necessary. The
// server stops when the ownership ends.
func (sh *shardStore) currentServer(ctx context.Context) (*storeServer, error) {
	s := sh.service
	ctx, cancel := context.WithTimeout(ctx, ownershipTimeout)
	defer cancel()
	var assigned state.Shard
	err := wait.Until(ctx, s.cfg.ClusterLog.Changed, func() bool {
		assigned = cacheShard(s.cfg.ClusterLog.State())
		return assigned.Owner.Node == s.cfg.Self
	})
	if err != nil {
		return nil, errNotOwner
	}
	// Wait until this node, as the shard's owner, may use the shard's replicated store.
	ownedStore, err := s.cfg.Stores.Own(ctx, state.ResponseCacheName, assigned)
	if err != nil {
		return nil, err
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.server != nil && sh.server.store == ownedStore {
		return sh.server, context.Cause(sh.server.ctx)
	}
	srv := newStoreServer(s.ctx, ownedStore)
	s.spawn(srv.commitLoop)
	// Stop the server when the ownership ends. If the server stops first, although this node is not shutting down, it
	// has failed, and the error is logged.
	s.spawn(func() {
		err := wait.For(srv.ctx, ownedStore.Done())
		srv.cancel(errNotOwner)
		if err != nil && s.ctx.Err() == nil && !wait.Poll(ownedStore.Done()) {
			s.cfg.Log.Error("stored responses cannot be used", "err", err)
		}
	})
	sh.server = srv
	return srv, nil
}

const (
	// maxShutdownDelay is how long a departing node waits for the responses to calls that other nodes have in flight.
	maxShutdownDelay     = 10 * time.Second
	shutdownPollInterval = 20 * time.Millisecond
)

// Linger delays this node's shutdown until no call is in flight whose response only this node could store. That matters
// when all nodes stop together, because none of them then takes over the shard.
func (s *Service) Linger(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxShutdownDelay)
	defer cancel()
	s.shardStore.mu.Lock()
	srv := s.shardStore.server
	s.shardStore.mu.Unlock()
	for srv != nil && srv.ctx.Err() == nil && srv.hasKeyLocks() && ctx.Err() == nil { // a key is locked while its call is in flight
		_ = wait.Sleep(ctx, shutdownPollInterval) // the loop condition checks ctx
	}
}
