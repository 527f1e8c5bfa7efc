package consensus

import (
	"context"
	"fmt"
	"time"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/topology"
)

// Raft keeps a leader for as long as it sends heartbeats. But heartbeats depend neither on the leader's disk nor on its
// orchestrator, the loop that makes the cluster's decisions. A leader with a slow disk or a stuck orchestrator would
// thus stall the cluster indefinitely. To prevent that, the leader monitors itself:
//
//  1. It periodically collects its own write latency, that of its followers, and the orchestrator's progress.
//  2. health.LeaderStats decides from these whether a follower would lead better.
//  3. If so, the leader sends the reason to all voters, and tells that follower to start an election.

const (
	// leaderCheckInterval is how often a leader checks its own health, unless the cluster is idle.
	leaderCheckInterval = 500 * time.Millisecond
	// minStepDownBackoff and maxStepDownBackoff bound the growing pause between two step-downs of the same node. A
	// problem that affects all voters therefore causes few elections.
	minStepDownBackoff = 2 * time.Second
	maxStepDownBackoff = 10 * time.Minute
	// stepDownReasonTTL is how long after a step-down its reason is attributed to the next election. A voter with a
	// slow disk learns of that election late.
	stepDownReasonTTL = time.Minute
)

// stepDownNotice records the last step-down that this voter was notified of.
type stepDownNotice struct {
	leader        topology.NodeID
	reason        string
	electionCount uint64 // the number of elections so far, at the time
	receivedAt    time.Time
}

// stepDownLoop monitors this node while it leads other voters, until ctx is done. It neither writes to disk nor logs
// before it has acted, since that may be exactly what hangs.
func (c *Consensus) stepDownLoop(ctx context.Context) {
	backoff := wait.Backoff{Min: minStepDownBackoff, Max: maxStepDownBackoff}
	for c.awaitLeadingOthers(ctx) == nil {
		var lastProgress uint64
		// stalled is how long the orchestrator has made no progress. It adds up the intended sleep times of the loop below instead
		// of reading the clock, so that a process that was suspended does not count as stalled.
		var stalled time.Duration
		// v is this node's running Raft instance.
		for v := c.currentVoter(); c.leadsOthers(v); v = c.currentVoter() {
			if next, reason := c.collectLeaderStats(v, stalled).ChooseSuccessor(); next != "" {
				c.stepDown(v, state.Server(next), reason)
				_ = wait.Sleep(ctx, backoff.Next()) // The outer loop checks ctx.
				break
			}
			interval := c.tickInterval(leaderCheckInterval, c.isRaftIdle()) // longer while the cluster is idle
			if wait.Sleep(ctx, interval) != nil {
				return
			}
			// progressCount returns a counter that grows as long as the orchestrator is working. It is optional. The orchestrator
			// starts only after the leader's first commit.
			if c.progressCount == nil || !c.IsLeader() {
				continue
			}
			stalled += interval
			if current := c.progressCount() + c.promotions.polls.Load(); current != lastProgress {
				lastProgress, stalled = current, 0
			}
		}
	}
}

// leadsOthers reports whether v, which may be nil, is raft's leader among several voters. It need not have committed an
// entry, because its very first write may hang.
func (c *Consensus) leadsOthers(v *raftnode.Voter) bool {
	return v != nil && v.IsLeader() && len(c.State().Voters) > 1
}

// awaitLeadingOthers blocks until leadsOthers is true or ctx is done.
func (c *Consensus) awaitLeadingOthers(ctx context.Context) error {
	for changed := c.Changed(); ctx.Err() == nil && !c.leadsOthers(c.currentVoter()); changed = c.Changed() {
		select {
		case <-changed:
		case <-c.electionWon:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// collectLeaderStats collects the measurements for the decision to step down. stalled is the time since the
// orchestrator last made progress.
func (c *Consensus) collectLeaderStats(v *raftnode.Voter, stalled time.Duration) health.LeaderStats {
	c.mu.Lock()
	s, last := c.state, c.lastStepDown
	c.mu.Unlock()
	stats := v.MeasureDisks(s)
	stats.Stalled, stats.Slack = stalled, c.slack()
	for i, follower := range stats.Followers {
		// A follower that has just stepped down in favor of this leader does not get the leadership back.
		stats.Followers[i].Resigned = last.leader == state.Server(follower.Node).Node() && last.electionCount+1 == s.Elections
	}
	return stats
}

// stepDown sends the reason to all voters, and tells next to start an election. An orderly transfer of leadership would
// first wait until next has applied all entries. That wait might never end here, because raft commits nothing while this
// node is blocked in a write. If next lacks an entry, another voter wins the election.
func (c *Consensus) stepDown(v *raftnode.Voter, next state.Server, reason string) {
	c.recordStepDown(c.id, reason)
	v.AnnounceStepDown(c.State(), reason)
	if !v.IsLeader() {
		return
	}
	if err := v.RequestCampaign(next); err != nil {
		c.log.Warn("leadership not handed over, trying again", "peer", next.Node(), "why", reason, "err", err)
		return
	}
	c.log.Warn("transferring leadership to another node", "peer", next.Node(), "why", reason)
}

// serveStepDownRequest handles, on a follower, a leader's request to test the disk or its notice that it is stepping
// down.
func (c *Consensus) serveStepDownRequest(from topology.NodeID, req raftnode.Request) raftnode.Response {
	v := c.currentVoter()
	isRaftLeader := v != nil && v.Leader().Node() == from // The State names a leader only after its first commit.
	if c.State().Leader != from && !isRaftLeader {
		return raftnode.Response{Err: fmt.Sprintf("%s does not lead as far as this node knows", from)}
	}
	if !req.TestDisk {
		c.recordStepDown(from, req.Resigns)
		return raftnode.Response{}
	}
	c.hooks.beforeDiskTest() // lets tests simulate a slow disk
	if err := c.store.TestDisk(); err != nil {
		return raftnode.Response{Err: err.Error()}
	}
	return raftnode.Response{}
}

func (c *Consensus) recordStepDown(leader topology.NodeID, cause string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	reason := fmt.Sprintf("%s handed over, because %.200s", leader, cause)
	c.lastStepDown = stepDownNotice{leader, reason, c.state.Elections, time.Now()}
}

// electionReason returns the reason for the election that led to s, or "" if that election did not follow this
// step-down.
func (n stepDownNotice) electionReason(s *state.State) string {
	if s.Elections != n.electionCount+1 || s.Leader == n.leader || time.Since(n.receivedAt) > stepDownReasonTTL {
		return ""
	}
	return n.reason
}

// WriteTime returns the latency of this node's writes to the raft log. It returns 0 if the node is not a voter, or has
// not written recently.
func (c *Consensus) WriteTime() time.Duration {
	v := c.currentVoter()
	if v == nil {
		return 0
	}
	return v.WriteTime()
}
