package runner

import (
	"context"
	"maps"
	"slices"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/state"
	"weir/internal/state/shardhost"
	"weir/stream"
	"weir/topology"
)

// A node offers itself for each role that it can run over a store (Role.Shard). It runs the role only while the log makes it the owner
// of shards, and starts it again whenever these change. Senders then redeliver what was not acked, as after a death.

const (
	// offerRetryMin and offerRetryMax are the pauses between two tries of an offer. It may wait for gossip, which changes no State.
	offerRetryMin = 20 * time.Millisecond
	offerRetryMax = 500 * time.Millisecond
	// releaseWait is how long an offer waits to learn the release of all nodes. A voter that is down may never tell.
	releaseWait = 15 * time.Second
	// moveWait is how long a node that leaves waits for the leader to begin the next step of moving its shards.
	moveWait = 2 * LeaveTimeout
)

// chooseStorage decides whether a role that this node has made runs over shards. If not, it clears cfg.Shard. It returns why the role
// cannot run now.
func (rn *Runner) chooseStorage(s *consensus.State, p consensus.Pipeline, r topology.Role, cfg *Role) error {
	at := placement{canShard: cfg.Shard != nil, canSpool: cfg.Tap != nil, sharded: len(p.ShardsOf(r.Name)) > 0, spooled: p.Spooled(r.Name)}
	at.older = at.canShard && !at.sharded && rn.besideOlder(s)
	where, err := decideStorage(at)
	switch where {
	case inSpool:
		if !at.spooled {
			rn.Log.Warn("role keeps its input without a copy: not all nodes are known to run release 0.4.0", "pipeline", p.Name, "role", r.Name)
		}
		cfg.Shard = nil
	case inShards:
		rn.mu.Lock()
		rn.offers[Key{p.Name, r.Name}] = p.Version
		rn.mu.Unlock()
		wait.Notify(rn.offerDue)
	}
	return err
}

// besideOlder reports whether the cluster has a node that may not know shards. A role that begins without them never gets a copy, so it is
// not enough that gossip has yet to tell a node's release.
func (rn *Runner) besideOlder(s *consensus.State) bool {
	older := func(n topology.Node) bool { return rn.Older != nil && rn.Older(n.ID) }
	return current(s, rn.Self) && !rn.upgraded(s) && (slices.ContainsFunc(s.Roster, older) || rn.offerOverdue.Load())
}

// owesOffer reports whether this node has yet to find out if it can run a role with shards, in this version of its pipeline.
func (rn *Runner) owesOffer(p consensus.Pipeline, role string) bool {
	rn.mu.Lock()
	defer rn.mu.Unlock()
	return len(p.ShardsOf(role)) > 0 && rn.offers[Key{p.Name, role}] != p.Version
}

// offer keeps the log's offers of this node up to date, until ctx is done.
func (rn *Runner) offer(ctx context.Context) {
	since := time.Now() // Offers have been due since then.
	for pause := (wait.Backoff{Min: offerRetryMin, Max: offerRetryMax}); ctx.Err() == nil; {
		changed, broken := rn.Consensus.Changed(), rn.Stores.Changed()
		s := rn.Consensus.State()
		due := rn.offersDue(s)
		if len(due) == 0 {
			pause.Reset()
			rn.offerOverdue.Store(false)
			select {
			case <-changed:
			case <-broken:
			case <-rn.offerDue:
			case <-ctx.Done():
			}
			since = time.Now()
			continue
		}
		if !rn.upgraded(s) {
			due = nil
			rn.offerOverdue.Store(time.Since(since) > releaseWait+rn.Slack())
			wait.Notify(rn.again) // Gossip may have told of an older node.
		}
		for _, cmd := range due {
			if rn.Consensus.Propose(ctx, cmd) != nil {
				break
			}
		}
		_ = wait.Sleep(ctx, pause.Next()) // The loop looks at ctx.
	}
}

// offersDue returns the offers that s lacks.
func (rn *Runner) offersDue(s *consensus.State) (due []consensus.Command) {
	if !current(s, rn.Self) {
		return nil
	}
	broken := rn.Stores.Broken() != nil
	declines := rn.leaving.Load() || rn.diskRests.Load()
	if s.Answers != nil {
		h, isHost := s.Answers.Host(consensus.AnswersName, rn.Self.ID)
		leaving := declines || broken
		if isHost && h.Leaving != leaving {
			due = append(due, consensus.Offer(consensus.AnswersName, consensus.AnswersName, rn.Self, leaving))
		}
	}
	rn.mu.Lock()
	defer rn.mu.Unlock()
	for _, key := range slices.SortedFunc(maps.Keys(rn.offers), Key.Compare) {
		p, _ := s.Pipeline(key.Pipeline)
		// A broken node that is the only one takes the role, so that the run fails with the disk's error.
		relieved := slices.ContainsFunc(p.Takers(key.Role), func(id topology.NodeID) bool { return id != rn.Self.ID })
		leaving := declines || broken && relieved
		if h, offered := p.Host(key.Role, rn.Self.ID); p.Failed == nil && (!offered || h.Leaving != leaving) {
			due = append(due, consensus.Offer(key.Pipeline, key.Role, rn.Self, leaving))
		}
	}
	return due
}

// forgetOffersLocked drops the offers for roles that can have no shards on this node.
func (rn *Runner) forgetOffersLocked(s *consensus.State) {
	maps.DeleteFunc(rn.offers, func(key Key, _ uint64) bool {
		p, _ := s.Pipeline(key.Pipeline)
		r, _ := p.Whole().Role(key.Role)
		return r.Kind != topology.KindWhole || p.Spooled(key.Role) || !p.Whole().ServedBy(rn.Self, key.Role)
	})
}

// moveShards waits until other nodes have taken the replicas of this one, as far as any can. The node is leaving.
func (rn *Runner) moveShards(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, DrainLost)
	defer cancel()
	for moved := time.Now(); ; {
		s := rn.Consensus.State()
		// Until the log knows that this node leaves, it may get further shards.
		untold := rn.Stores != nil && len(s.Roster) > 1 && time.Since(moved) < offerRetryMax && len(rn.offersDue(s)) > 0
		if !current(s, rn.Self) || !untold && !s.HandsOver(rn.Self.ID) {
			return
		}
		if copying(s, rn.Self.ID) && rn.Consensus.Quorum() {
			moved = time.Now()
		}
		if time.Since(moved) > moveWait+rn.Slack() || wait.Sleep(ctx, drainEvery) != nil {
			rn.Log.Warn("leave before other nodes have taken all state")
			return
		}
	}
}

// copying reports whether a shard of which a node has a replica is being copied.
func copying(s *consensus.State, id topology.NodeID) bool {
	return slices.ContainsFunc(s.Sharded(), func(p consensus.Pipeline) bool {
		return slices.ContainsFunc(p.Shards, func(sh consensus.Shard) bool {
			return sh.Candidate != "" && (sh.Owner.Node == id || sh.Backup.Node == id)
		})
	})
}

// openState gives the role its input and its state, if it has these. No other code asks where a running role stores.
func (rr *roleRun) openState(p consensus.Pipeline, r topology.Role) {
	if rr.cfg.Shard == nil {
		rr.moved = func(p consensus.Pipeline) bool { return len(p.ShardsOf(r.Name)) > 0 }
		if rr.cfg.Sink != nil {
			rr.input = newSinkInput(rr)
		}
		if tap, ok := rr.cfg.Tap.(stream.WholeTap); ok {
			rr.state = state.NewSpoolRole(rr.input, tap)
		}
		return
	}
	shards := rr.Stores.Role(shardhost.RoleConfig{
		Pipeline: p, Role: r, Open: rr.cfg.Shard, Misrouted: rr.resetLinks, Dead: rr.countFailed(rr.deadOf(p)),
		Moved: func() {
			rr.cancel(shardhost.ErrMoved)
			wait.Notify(rr.again)
		},
	})
	rr.moved = func(p consensus.Pipeline) bool { return !shards.Current(p) }
	rr.input, rr.state = shards, shards
	rr.cfg.Tap, rr.cfg.Sink = shards, nil
}

// movable reports whether the role has state that the leader may give to another node.
func (rr *roleRun) movable() bool { return rr.state != nil && rr.state.Movable() }

// resetLinks ends the links that lead to the role. Their senders open new ones.
func (rr *roleRun) resetLinks() {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	if rr.endInbound != nil {
		rr.endInbound()
	}
	rr.inbound, rr.endInbound = context.WithCancel(rr.ctx)
}

// linkContext returns the context of a new link to the role.
func (rr *roleRun) linkContext() context.Context {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return rr.inbound
}
