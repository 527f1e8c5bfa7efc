package consensus

import (
	"context"
	"errors"
	"net"
	"time"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/topology"
)

// raftLoop owns the local raft server. It starts and stops raft on request, and after every wake-up it saves the State
// and calls maintainVoter. willRestore suppresses the bootstrap, because the restore of a backup creates the log
// instead.
func (c *Consensus) raftLoop(ctx context.Context, willRestore bool) (err error) {
	defer c.lastSave.writer.Wait()
	defer func() { err = errors.Join(err, c.stopRaft()) }()
	id, err := c.store.ServerID()
	// Bootstrap only if the State has no log ID, which means that no cluster exists. An empty raft log would not prove
	// that: the node that created the cluster has one again if it was removed from the voters and later promoted anew.
	bootstrap := c.bootstrap && c.State().LogID == 0
	if err == nil && (id != "" || bootstrap && !willRestore) {
		err = c.startVoter(ctx, bootstrap)
	}
	if err != nil {
		return err
	}
	for {
		v := c.currentVoter()
		var leaderCh <-chan bool
		var maintenanceDue <-chan struct{}
		if v != nil {
			leaderCh, maintenanceDue = v.LeadershipChanged(), v.NeedsMaintenance()
		}
		select {
		case <-ctx.Done():
			c.compactBeforeExit()
			return nil
		case err := <-c.fatalErr:
			return err
		case <-c.store.Failed():
			return c.store.Err()
		case reply := <-c.startRequests:
			reply <- c.handleStartRequest(ctx) // buffered
		case result := <-c.initRequests:
			result <- c.handleInitRequest(ctx) // buffered
		case <-c.formation.votersChosen:
			if err := c.startInitialVoter(ctx); err != nil {
				return err
			}
		case r := <-c.recoverRequests:
			r.result <- c.handleRecoverRequest(ctx, r.state) // buffered
		case isLeader := <-leaderCh:
			// An overloaded leader is often deposed only because its own process stalled, so it runs for election again.
			if !isLeader && c.slack() > 0 {
				v.CampaignForReelection()
			}
		case <-c.Changed():
		case <-maintenanceDue:
		case <-c.saveFinished:
		case <-time.After(c.tickInterval(voterCheckInterval, c.isRaftIdle())):
		}
		now := time.Now()
		c.maybeSave(now)
		if err := c.maintainVoter(now); err != nil {
			return err
		}
	}
}

// startVoter starts raft unless it is already running. With bootstrap, it creates a single-node cluster.
func (c *Consensus) startVoter(ctx context.Context, bootstrap bool) error {
	if c.currentVoter() != nil {
		return nil
	}
	c.lastSave.writer.Wait() // A node that restarts with raft state must know its cluster.
	origin := raftnode.Origin{NewID: c.nextServerID(), InitialVoters: c.initialVoters(), Bootstrap: bootstrap, Current: c.State()}
	v, err := raftnode.Start(ctx, c.voterConfig(), origin)
	if err != nil {
		return err
	}
	c.setVoter(v)
	return nil
}

func (c *Consensus) voterConfig() raftnode.Config {
	return raftnode.Config{
		Store: c.store, Slack: c.raftSlack, ApplyLock: c.applyLock, OnFatal: c.abort, Log: c.log, Hooks: c.hooks.voterHooks(),
		Dial: func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
			return c.net.Open(ctx, id, "", StreamRaft)
		},
		Latencies: c.latencies,
		Publish:   func(s *state.State, e *state.Entry) { c.publish(s, e, nil) },
	}
}

// setVoter makes v, which has just started, the local raft server.
func (c *Consensus) setVoter(v *raftnode.Voter) {
	if v.HasFixedTimeouts() {
		c.warnFixedTimeouts.Do(func() {
			c.log.Warn("this version of hashicorp/raft does not let weir extend its timeouts, so an overload may change the leader")
		})
	}
	c.mu.Lock()
	c.voter = v
	c.mu.Unlock()
	c.log.Info("this node is ready to vote", "server", v.ID())
}

// handleStartRequest starts raft for a leader that wants to promote this node, and reports how far it has caught up.
func (c *Consensus) handleStartRequest(ctx context.Context) raftnode.Response {
	// If the cluster has gone through a recovery, a raft server for the old log may still run here. maintainVoter discards
	// it, so that startVoter starts a new one.
	if err := errors.Join(c.maintainVoter(time.Now()), c.startVoter(ctx, false)); err != nil {
		return raftnode.Response{Err: err.Error()}
	}
	// A node that is not a voter yet must not become one while it shuts down. A shutdown first makes isLeaving true, and
	// then calls HasVote to see whether another node must replace this one as a voter. This function works in the opposite
	// order: it has started raft before it calls isLeaving. If the two race, either HasVote is true or the request fails.
	if c.isLeaving != nil && c.isLeaving() && !c.State().IsVoter(c.id) {
		return raftnode.Response{Err: "it is leaving"}
	}
	v := c.currentVoter()
	// Behind tells the leader that this server is still catching up from a large snapshot.
	return raftnode.Response{Server: v.ID(), Applied: v.AppliedIndex(), Behind: v.IsCatchingUp()}
}

// discardVoter stops raft and deletes its stored log, vote and server ID. The node continues as an observer.
func (c *Consensus) discardVoter(reason string) error {
	c.hooks.reportRareBranch("a vote is given up") // lets the simulator count this rare path
	c.log.Info("this node is no longer a voter", "server", c.currentVoter().ID(), "why", reason)
	if err := c.stopRaft(); err != nil {
		return err
	}
	c.lastSave.writer.Wait() // With neither a log nor a saved State, a restarted node would create another cluster.
	return c.store.DeleteRaftState()
}

// compactBeforeExit shortens the log of a voter whose node is shutting down. If that fails, the log merely stays long.
func (c *Consensus) compactBeforeExit() {
	if v := c.currentVoter(); v != nil {
		if err := v.CompactBeforeExit(c.State()); err != nil {
			c.log.Debug("log not compacted at exit", "err", err)
		}
	}
}

// stopRaft stops raft, after trying to transfer leadership. The stored raft state remains, so raft can be restarted.
func (c *Consensus) stopRaft() error {
	c.mu.Lock()
	v := c.voter
	c.voter = nil
	c.mu.Unlock()
	if v == nil {
		return nil
	}
	contact := v.LastContact()
	if v.IsLeader() {
		contact = time.Now()
	}
	c.mu.Lock()
	// Preserve the time of the last contact with a leader, which Age reports. The node is not yet watching a peer that
	// would tell it about the leader.
	if contact.After(c.lastLeaderContact) {
		c.lastLeaderContact = contact
	}
	c.mu.Unlock()
	if c.clusterEnding == nil || !c.clusterEnding() {
		v.TryTransferLeadership()
	}
	return v.Close()
}

// maintainVoter does the periodic upkeep of the local raft server. It tunes raft's settings, discards a server that is
// no longer part of the cluster's configuration, and proposes the first entry after winning an election.
func (c *Consensus) maintainVoter(now time.Time) error {
	v, s := c.currentVoter(), c.State()
	if v == nil {
		return nil
	}
	if err := v.Maintain(s, c.isOverloaded(), c.isRaftIdle(), now); err != nil {
		return err
	}
	reason := v.CheckMembership(s, c.Quorum(), now)
	if reason == raftnode.Superseded {
		c.log.Warn("the cluster was recovered without this node's vote: the node follows the new log", "server", v.ID(), "voters", s.Voters)
	}
	if reason != raftnode.Keep {
		return c.discardVoter(string(reason))
	}
	return v.ProposeLeaderEntry(func(term uint64) {
		c.hooks.reportElected(v, term)
		wait.Notify(c.electionWon)
	})
}
