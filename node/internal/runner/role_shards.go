package runner

import (
	"context"
	"maps"
	"slices"
	"time"

	clusterstate "weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/roleconfig"
	"weir/internal/state"
	"weir/internal/state/shardhost"
	"weir/node/internal/membership"
	"weir/stream"
	"weir/topology"
)

// A role with state can store that state in shards, which the leader places on nodes and can move. To become eligible, a
// node writes an offer to the Raft log: an entry that declares that this node can run the role and host its shards.
//
// A node runs such a role only while it owns shards, and restarts the role whenever its set of shards changes. Senders
// then redeliver what was not acked, as they do after a crash.

const (
	// minOfferRetryDelay and maxOfferRetryDelay bound the backoff between attempts to make an offer.
	minOfferRetryDelay = 20 * time.Millisecond
	maxOfferRetryDelay = 500 * time.Millisecond
	// shardMoveTimeout is how long a draining node waits for the leader to start the next step of moving its shards.
	shardMoveTimeout = 2 * LeaveTimeout
)

// chooseStorage decides whether a newly built role uses shards or local spool files. For shards, it has offerLoop make an
// offer. For spool files, it clears cfg.Shard, the function that opens the role on a shard. It returns an error if the
// role cannot run at present.
func (rn *Runner) chooseStorage(p clusterstate.Pipeline, r topology.Role, cfg *roleconfig.Role) error {
	// A role that can use spool files has a Tap, through which it emits its results.
	facts := storageFacts{canShard: cfg.Shard != nil, canSpool: cfg.Tap != nil, hasShards: len(p.ShardsOf(r.Name)) > 0, hasSpool: p.Spooled(r.Name)}
	kind, err := decideStorage(facts)
	switch kind {
	case storageSpool:
		cfg.Shard = nil
	case storageShards:
		rn.mu.Lock()
		rn.shardOffers[roleconfig.Key{Pipeline: p.Name, Role: r.Name}] = p.Version
		rn.mu.Unlock()
		wait.Notify(rn.offersChanged)
	}
	return err
}

// needsOfferCheck reports whether this node has yet to find out if it can run a sharded role in this version of its
// pipeline.
func (rn *Runner) needsOfferCheck(p clusterstate.Pipeline, role string) bool {
	rn.mu.Lock()
	defer rn.mu.Unlock()
	return len(p.ShardsOf(role)) > 0 && rn.shardOffers[roleconfig.Key{Pipeline: p.Name, Role: role}] != p.Version
}

// offerLoop keeps this node's offers in the log up to date, until ctx is done.
func (rn *Runner) offerLoop(ctx context.Context) {
	for backoff := (wait.Backoff{Min: minOfferRetryDelay, Max: maxOfferRetryDelay}); ctx.Err() == nil; {
		changed, storesChanged := rn.Consensus.Changed(), rn.Stores.Changed() // Stores hosts this node's shards.
		s := rn.Consensus.State()
		pending := rn.pendingOffers(s)
		if len(pending) == 0 {
			backoff.Reset()
			select {
			case <-changed:
			case <-storesChanged:
			case <-rn.offersChanged:
			case <-ctx.Done():
			}
			continue
		}
		for _, cmd := range pending {
			if rn.Consensus.Propose(ctx, cmd) != nil {
				break
			}
		}
		_ = wait.Sleep(ctx, backoff.Next()) // The loop condition checks ctx.
	}
}

// pendingOffers returns the commands that bring this node's offers in s up to date. An offer that is marked as leaving
// asks the leader to move shards away.
func (rn *Runner) pendingOffers(s *clusterstate.State) (pending []clusterstate.Command) {
	if !membership.IsCurrent(s, rn.Self) {
		return nil
	}
	diskBroken := rn.Stores.Broken() != nil
	unavailable := rn.draining.Load() || rn.diskUnhealthy.Load()
	// The response cache has a shard too. The cluster state lists it as a pseudo-pipeline, s.ResponseCache.
	if s.ResponseCache != nil {
		h, isHost := s.ResponseCache.Host(clusterstate.ResponseCacheName, rn.Self.ID)
		leaving := unavailable || diskBroken
		if isHost && h.Leaving != leaving {
			pending = append(pending, clusterstate.Offer(clusterstate.ResponseCacheName, clusterstate.ResponseCacheName, rn.Self, leaving))
		}
	}
	rn.mu.Lock()
	defer rn.mu.Unlock()
	for _, key := range slices.SortedFunc(maps.Keys(rn.shardOffers), roleconfig.Key.Compare) {
		p, _ := s.Pipeline(key.Pipeline)
		// A node with a broken disk leaves the role only if another node can host it. Otherwise it keeps its offer, so that
		// the run fails with the disk's error.
		hasOtherHost := slices.ContainsFunc(p.EligibleHosts(key.Role), func(id topology.NodeID) bool { return id != rn.Self.ID })
		leaving := unavailable || diskBroken && hasOtherHost
		if h, offered := p.Host(key.Role, rn.Self.ID); p.Failed == nil && (!offered || h.Leaving != leaving) {
			pending = append(pending, clusterstate.Offer(key.Pipeline, key.Role, rn.Self, leaving))
		}
	}
	return pending
}

// pruneOffersLocked drops the offers for roles that cannot have shards on this node.
func (rn *Runner) pruneOffersLocked(s *clusterstate.State) {
	maps.DeleteFunc(rn.shardOffers, func(key roleconfig.Key, _ uint64) bool {
		p, _ := s.Pipeline(key.Pipeline)
		r, _ := p.WithDraining().Role(key.Role)
		// Every role with state has the kind KindWhole.
		return r.Kind != topology.KindWhole || p.Spooled(key.Role) || !p.WithDraining().ServedBy(rn.Self, key.Role)
	})
}

// awaitShardsMoved waits until other nodes have taken over the replicas of this draining node, as far as they can.
func (rn *Runner) awaitShardsMoved(ctx context.Context) {
	// DrainLost, the longest of the drain timeouts, serves as the overall limit.
	ctx, cancel := context.WithTimeout(ctx, DrainLost)
	defer cancel()
	for progressAt := time.Now(); ; {
		s := rn.Consensus.State()
		// Wait briefly for the offers that mark this node as leaving. Until they are in the log, the leader may assign the node
		// more shards.
		leaveOfferPending := len(s.Roster) > 1 && time.Since(progressAt) < maxOfferRetryDelay && len(rn.pendingOffers(s)) > 0
		// HandsOver reports whether the node still has a replica that could move.
		if !membership.IsCurrent(s, rn.Self) || !leaveOfferPending && !s.HandsOver(rn.Self.ID) {
			return
		}
		if isCopyingShard(s, rn.Self.ID) && rn.Consensus.Quorum() {
			progressAt = time.Now()
		}
		// Slack extends the timeout if this process is being scheduled late.
		if time.Since(progressAt) > shardMoveTimeout+rn.Slack() || wait.Sleep(ctx, drainPollInterval) != nil {
			rn.Log.Warn("leaving before other nodes have taken over all state")
			return
		}
	}
}

// isCopyingShard reports whether a shard with a replica on the given node is being copied to another node.
func isCopyingShard(s *clusterstate.State, id topology.NodeID) bool {
	return slices.ContainsFunc(s.Sharded(), func(p clusterstate.Pipeline) bool {
		return slices.ContainsFunc(p.Shards, func(sh clusterstate.Shard) bool {
			return sh.Candidate != "" && (sh.Owner.Node == id || sh.Backup.Node == id)
		})
	})
}

// openState sets rr.input and rr.state for a sink or a role with state. No other code needs to know whether a running
// role uses shards or spool files.
func (rr *roleRunner) openState(p clusterstate.Pipeline, r topology.Role) {
	if rr.cfg.Shard == nil {
		// The role was started without shards, so any shard that the log lists for it is a change.
		rr.shardsChanged = func(p clusterstate.Pipeline) bool { return len(p.ShardsOf(r.Name)) > 0 }
		if rr.cfg.Sink != nil {
			rr.input = newSinkInput(rr)
		}
		if tap, ok := rr.cfg.Tap.(stream.WholeTap); ok {
			rr.state = state.NewSpoolRole(rr.input, tap)
		}
		return
	}
	// Misrouted is called when a record arrives for another node's shard, Moved when this node loses a shard, and Dead to
	// store a dead letter.
	shards := rr.Stores.Role(shardhost.RoleConfig{
		Pipeline: p, Role: r, Open: rr.cfg.Shard, Misrouted: rr.resetInboundLinks, Dead: rr.directDeadLetterFunc(p),
		Moved: func() {
			rr.cancel(shardhost.ErrMoved)
			wait.Notify(rr.reconcileDue)
		},
	})
	rr.shardsChanged = func(p clusterstate.Pipeline) bool { return !shards.Current(p) }
	rr.input, rr.state = shards, shards
	// The shards store the role's input, so no sink is needed. They also act as the tap from which its output is read.
	rr.cfg.Tap, rr.cfg.Sink = shards, nil
}

// hasMovableState reports whether the role has state that the leader may move to another node.
func (rr *roleRunner) hasMovableState() bool { return rr.state != nil && rr.state.Movable() }

// resetInboundLinks closes the links that lead to the role. Their senders then open new ones.
func (rr *roleRunner) resetInboundLinks() {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	if rr.cancelInbound != nil {
		rr.cancelInbound()
	}
	rr.inboundCtx, rr.cancelInbound = context.WithCancel(rr.ctx)
}

// linkContext returns the context for a new incoming link.
func (rr *roleRunner) linkContext() context.Context {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return rr.inboundCtx
}
