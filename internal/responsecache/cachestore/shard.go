package cachestore

import (
	"context"
	"sync"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
)

// This file has the remembered answers of standing pipelines. They are a shard, which the leader places and package host copies.

// ownWait is how long a stream waits for this node to learn that it owns the shard, and for its backup to agree.
const ownWait = 2 * time.Second

// shard has the keeper of the shard, while this node owns that.
type shard struct {
	service *Service
	wanted  chan struct{} // a flag: a role needs the shard, and the log has none

	mu   sync.Mutex
	open *keeper
}

// shardIn returns the shard of a State. It is zero if there is none.
func shardIn(state *consensus.State) consensus.Shard {
	if state.Answers == nil || len(state.Answers.Shards) == 0 {
		return consensus.Shard{}
	}
	return state.Answers.Shards[0]
}

// place returns the owner's store. The first call has the shard made.
func (sh *shard) place() place {
	state := sh.service.cfg.Ledger.State()
	if state.Answers == nil {
		wait.Notify(sh.wanted)
	}
	return place{shardIn(state).Owner.Node, storeShard}
}

// propose asks the log for the shard. It does not repeat that, since a role that waits raises wanted again.
func (sh *shard) propose(ctx context.Context) {
	cfg := &sh.service.cfg
	if cfg.Ledger.State().Answers == nil && cfg.Upgraded() {
		err := cfg.Ledger.Propose(ctx, consensus.KeepAnswers())
		cfg.Log.Debug("a shard for answers was proposed", "err", err)
	}
}

// keeper returns that of the present ownership.
func (sh *shard) keeper(ctx context.Context) (*keeper, error) {
	s := sh.service
	ctx, cancel := context.WithTimeout(ctx, ownWait)
	defer cancel()
	var logged consensus.Shard
	err := wait.Until(ctx, s.cfg.Ledger.Changed, func() bool {
		logged = shardIn(s.cfg.Ledger.State())
		return logged.Owner.Node == s.cfg.Self
	})
	if err != nil {
		return nil, errNotHolder
	}
	owner, err := s.cfg.Stores.Own(ctx, consensus.AnswersName, logged)
	if err != nil {
		return nil, err
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.open != nil && sh.open.store == owner {
		return sh.open, context.Cause(sh.open.life)
	}
	k := newKeeper(s.life, owner)
	s.spawn(k.run)
	s.spawn(func() {
		err := wait.For(k.life, owner.Done())
		k.end(errNotHolder)
		if err != nil && s.life.Err() == nil && !wait.Poll(owner.Done()) {
			s.cfg.Log.Error("remembered answers cannot be used", "err", err)
		}
	})
	sh.open = k
	return k, nil
}

const (
	// lingerMax is how long a node that leaves waits for the answers of calls that other nodes have in flight.
	lingerMax   = 10 * time.Second
	lingerEvery = 20 * time.Millisecond
)

// Linger waits until no call is in flight whose answer only this node could store. When all nodes stop together, none takes its shard.
func (s *Service) Linger(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lingerMax)
	defer cancel()
	s.shard.mu.Lock()
	k := s.shard.open
	s.shard.mu.Unlock()
	for k != nil && k.life.Err() == nil && k.holding() && ctx.Err() == nil {
		_ = wait.Sleep(ctx, lingerEvery) // The loop looks at ctx.
	}
}
