package cachestore

import (
	"context"
	"crypto/sha256"
	"slices"
	"time"

	"weir/internal/responsecache"
	"weir/topology"
)

// roleCache implements responsecache.Memory, the response cache of one role with remember. It holds no data itself, but
// turns each operation into a request to the node that owns the store.
type roleCache struct {
	service     *Service
	route       func() storeLocation // returns the store's current location
	role        string
	fingerprint responsecache.Decider // its Digest is the prefix of all cache keys
	maxAge      time.Duration

	isLongRunning bool // the store is a shard
}

// OpenCache returns the response cache of a role, or nil if its pipeline has nowhere to store one. For a long-running
// pipeline, some node must have a data directory, and none may run a release without this package.
//
// fingerprint is a digest of everything besides the line that determines a response. Responses expire after maxAge,
// unless it is 0. The pipeline must exist in the cluster state.
func (s *Service) OpenCache(pipeline, role string, fingerprint responsecache.Decider, maxAge time.Duration) responsecache.Memory {
	route := s.cacheRoute(pipeline)
	if route == nil {
		return nil
	}
	return &roleCache{service: s, route: route, role: scopedRoleName(s.scope(pipeline), role), fingerprint: fingerprint, maxAge: maxAge,
		isLongRunning: s.scope(pipeline) != ""}
}

// cacheRoute returns a function that locates a pipeline's response cache, or nil if it cannot have one. A long-running
// pipeline uses a replicated shard, and a single run uses a store in its own directory. s.scope tells them apart: it
// returns the prefix that separates a long-running pipeline's entries from those of others, and "" for a single run.
func (s *Service) cacheRoute(pipeline string) func() storeLocation {
	roster := s.cfg.ClusterLog.State().Roster
	switch longRunning := s.scope(pipeline) != ""; {
	case longRunning && slices.ContainsFunc(roster, hasDisk):
		return s.shardStore.locate
	// cfg.OfRun is set if this node has the run's directory. Otherwise look for a node with the run's store, without
	// creating one.
	case !longRunning && (s.cfg.OfRun || s.locateRunStore(pipeline, false).node != ""):
		return func() storeLocation { return s.locateRunStore(pipeline, true) } // true: create the store on first use
	}
	return nil
}

func hasDisk(n topology.Node) bool {
	return n.Disk
}

// Forget deletes the cached responses of a role. It also deletes those under the given fingerprints, which the role may
// have used under another name.
func (s *Service) Forget(ctx context.Context, pipeline, role string, fingerprints ...[16]byte) error {
	return s.sendDelete(ctx, pipeline, message{op: opDeleteRole, role: scopedRoleName(s.scope(pipeline), role), value: concatFingerprints(fingerprints)})
}

// ForgetEntry deletes one cached response.
func (s *Service) ForgetEntry(ctx context.Context, pipeline string, e responsecache.Entry) error {
	return s.sendDelete(ctx, pipeline, message{op: opDeleteRole, key: slices.Concat(e.Fingerprint[:], e.Key[:])})
}

// sendDelete sends an opDeleteRole to the response cache of a pipeline, if there is one.
func (s *Service) sendDelete(ctx context.Context, pipeline string, m message) error {
	route := s.cacheRoute(pipeline)
	if s.scope(pipeline) != "" {
		route = s.shardStore.locate
	}
	// State.ResponseCache is nil if the shard of the response cache was never created.
	if route == nil || s.scope(pipeline) != "" && s.cfg.ClusterLog.State().ResponseCache == nil {
		return nil
	}
	_, err := s.sendWithRetry(ctx, route, m)
	return err
}

func (c *roleCache) newRequest(o opcode, key responsecache.Key) message {
	m := message{op: o, role: c.role, maxAge: c.maxAge, key: slices.Concat(c.fingerprint.Digest[:], key[:])}
	if o == opLookup {
		m.value = c.fingerprint.Family
	}
	return m
}

// Recall looks up the response for key, and reports whether it was found. A miss locks the key until Store or Release.
func (c *roleCache) Recall(ctx context.Context, key responsecache.Key) ([]byte, bool, error) {
	reply, err := c.service.sendWithRetry(ctx, c.route, c.newRequest(opLookup, key))
	return reply.value, reply.op == opFound, err
}

// RecallOther is Recall for a caller that has rejected the cached response, and wants to replace it. It implements
// responsecache.Replacer.
func (c *roleCache) RecallOther(ctx context.Context, key responsecache.Key, rejected []byte) ([]byte, bool, error) {
	request := c.newRequest(opLookup, key)
	request.value = responseDigest(rejected)
	reply, err := c.service.sendWithRetry(ctx, c.route, request)
	return reply.value, reply.op == opFound, err
}

// responseDigest returns the hash by which an opLookup names a rejected response.
func responseDigest(response []byte) []byte {
	sum := sha256.Sum256(response)
	return sum[:]
}

// Store saves a response and unlocks its key. If the key already has a response that RecallOther has not rejected, Store
// returns that one instead.
func (c *roleCache) Store(ctx context.Context, key responsecache.Key, text []byte) ([]byte, error) {
	responses := [][]byte{text}
	if err := c.StoreGroup(ctx, []responsecache.Key{key}, responses); err != nil {
		return nil, err
	}
	return responses[0], nil
}

// Delete deletes the response for key, if there is one. It implements responsecache.Deleter.
func (c *roleCache) Delete(ctx context.Context, key responsecache.Key) error {
	_, err := c.service.sendWithRetry(ctx, c.route, message{op: opDeleteRole, key: slices.Concat(c.fingerprint.Digest[:], key[:])})
	return err
}

// Release unlocks a key without storing a response.
func (c *roleCache) Release(key responsecache.Key) {
	c.service.unlockKey(c.newRequest(opUnlock, key).key)
}
