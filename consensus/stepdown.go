package consensus

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"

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
				c.stepDown(v, raft.ServerID(next), reason)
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
			if current := c.progressCount(); current != lastProgress {
				lastProgress, stalled = current, 0
			}
		}
	}
}

// leadsOthers reports whether v, which may be nil, is raft's leader among several voters. It need not have committed an
// entry, because its very first write may hang.
func (c *Consensus) leadsOthers(v *voter) bool {
	return v != nil && v.isRaftLeader() && len(c.State().Voters) > 1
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
//
// A follower's latency is normally measured on the entries that it is sent. While the leader's own write hangs, it sends
// none, so it asks the followers to time a test write instead.
func (c *Consensus) collectLeaderStats(v *voter, stalled time.Duration) health.LeaderStats {
	c.mu.Lock()
	s, last := c.state, c.lastStepDown
	c.mu.Unlock()
	own := v.writeLatency.stats()
	isHung := own.inProgress >= health.HungWriteThreshold
	var diskTests map[raft.ServerID]time.Duration
	if isHung {
		diskTests = v.callOtherVoters(s, rpcTimeout, raftRequest{TestDisk: true})
		// If all voters share a disk, the tests may have succeeded because it has just recovered. Check whether this node's write
		// still hangs.
		own.inProgress = min(own.inProgress, v.writeLatency.stats().inProgress)
	}
	// The leader is rated by a low estimate of its write latency, and followers by a high one, so that noise causes no
	// step-down. Pending is the age of the write in progress, and Slack the extra time that this node needs because its
	// machine is overloaded. s.Servers has the Raft server ID of each voter.
	stats := health.LeaderStats{Write: own.lowEstimate, Pending: own.inProgress, Stalled: stalled, Slack: c.slack(), Voters: len(s.Servers)}
	for _, server := range s.Servers {
		id := raft.ServerID(server)
		resp := v.transport.lastResponse(id)
		latency, diskTestPassed := diskTests[id]
		// Only a follower that has responded recently, and still has its Raft log on disk, can be the successor.
		if id == v.id || resp.storeLost || time.Since(resp.receivedAt) > rpcTimeout || isHung && !diskTestPassed {
			continue
		}
		stats.Followers = append(stats.Followers, health.FollowerStats{
			Node: string(id), Write: max(latency, v.transport.followerMeter(id).stats().highEstimate),
			// Resigned marks a follower that has just stepped down in favor of this leader. It does not get the leadership back.
			Resigned: last.leader == server.Node() && last.electionCount+1 == s.Elections,
		})
	}
	return stats
}

// callOtherVoters sends a request to all other voters concurrently, and returns the latency of each successful call.
func (v *voter) callOtherVoters(s *State, timeout time.Duration, req raftRequest) map[raft.ServerID]time.Duration {
	latencies := make(map[raft.ServerID]time.Duration)
	start := time.Now()
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, server := range s.Servers {
		if id := raft.ServerID(server); id != v.id {
			calls.Go(func() { // bounded by timeout
				if _, err := v.transport.call(id, timeout, req, nil); err == nil {
					mu.Lock()
					defer mu.Unlock()
					latencies[id] = time.Since(start)
				}
			})
		}
	}
	calls.Wait()
	return latencies
}

// stepDown sends the reason to all voters, and tells next to start an election. An orderly transfer of leadership would
// first wait until next has applied all entries. That wait might never end here, because raft commits nothing while this
// node is blocked in a write. If next lacks an entry, another voter wins the election.
func (c *Consensus) stepDown(v *voter, next raft.ServerID, reason string) {
	c.recordStepDown(c.id, reason)
	v.callOtherVoters(c.State(), leaderTransferTimeout, raftRequest{Resigns: reason}) // Resigns carries the reason.
	if !v.isRaftLeader() {
		return
	}
	if err := v.transport.TimeoutNow(next, "", v.transport.timeoutNowRequest(), new(raft.TimeoutNowResponse)); err != nil {
		c.log.Warn("leadership not handed over, trying again", "peer", nodeOfServer(next), "why", reason, "err", err)
		return
	}
	c.log.Warn("transferring leadership to another node", "peer", nodeOfServer(next), "why", reason)
}

// serveStepDownRequest handles, on a follower, a leader's request to test the disk or its notice that it is stepping
// down.
func (c *Consensus) serveStepDownRequest(from topology.NodeID, req raftRequest) raftResponse {
	v := c.currentVoter()
	isRaftLeader := v != nil && nodeOfServer(v.leaderID()) == from // The State names a leader only after its first commit.
	if c.State().Leader != from && !isRaftLeader {
		return raftResponse{Err: fmt.Sprintf("%s does not lead as far as this node knows", from)}
	}
	if !req.TestDisk {
		c.recordStepDown(from, req.Resigns)
		return raftResponse{}
	}
	c.hooks.delayDisk() // lets tests simulate a slow disk
	if err := c.store.testDisk(); err != nil {
		return raftResponse{Err: err.Error()}
	}
	return raftResponse{}
}

// testDisk writes and syncs twice, as an append to the log does. It uses a temporary file, so that no real write has to
// wait for it.
func (s *Store) testDisk() error {
	if s == nil || s.db.NoSync {
		return nil
	}
	f, err := os.CreateTemp(filepath.Dir(s.path), "disk-test")
	if err != nil {
		return err
	}
	err = os.Remove(f.Name())
	for range 2 {
		_, writeErr := f.Write([]byte{0})
		err = errors.Join(err, writeErr, f.Sync())
	}
	return errors.Join(err, f.Close())
}

func (c *Consensus) recordStepDown(leader topology.NodeID, cause string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	reason := fmt.Sprintf("%s handed over, because %.200s", leader, cause)
	c.lastStepDown = stepDownNotice{leader, reason, c.state.Elections, time.Now()}
}

// electionReason returns the reason for the election that led to s, or "" if that election did not follow this
// step-down.
func (n stepDownNotice) electionReason(s *State) string {
	if s.Elections != n.electionCount+1 || s.Leader == n.leader || time.Since(n.receivedAt) > stepDownReasonTTL {
		return ""
	}
	return n.reason
}
