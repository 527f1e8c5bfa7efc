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
	"weir/internal/health"
	"weir/topology"
)

// Raft keeps a leader as long as it sends heartbeats, and these need neither the disk nor the orchestrator. So the leader watches both,
// and resigns when health.LeaderStats names a successor.

const (
	// judgeEvery is how often a leader judges itself, unless it rests.
	judgeEvery = 500 * time.Millisecond
	// resignAgainMin and resignAgainMax bound the growing pause between two resignations of one node. So a fault that all voters share
	// causes few elections.
	resignAgainMin = 2 * time.Second
	resignAgainMax = 10 * time.Minute
	// resignationKept is how long a resignation explains the next election. A voter with a slow disk hears of that late.
	resignationKept = time.Minute
)

// resignation is the last one that this voter has heard of.
type resignation struct {
	leader    topology.NodeID
	reason    string
	elections uint64 // State.Elections at that time
	at        time.Time
}

// resignLoop judges this node while it leads other voters, until ctx is done. It neither writes nor logs before it has acted, since
// these may be what hangs.
func (c *Consensus) resignLoop(ctx context.Context) {
	again := wait.Backoff{Min: resignAgainMin, Max: resignAgainMax}
	leads := func() bool { return c.IsLeader() && len(c.State().Voters) > 1 }
	for wait.Until(ctx, c.Changed, leads) == nil && ctx.Err() == nil {
		var steps uint64
		var stalled time.Duration // It counts pauses, so a process that was frozen has not stalled.
		for v := c.vote(); v != nil && leads(); v = c.vote() {
			if next, evidence := c.examine(v, stalled).ChooseSuccessor(); next != "" {
				c.resign(v, raft.ServerID(next), evidence)
				_ = wait.Sleep(ctx, again.Next()) // The outer loop looks at ctx.
				break
			}
			pause := c.pause(judgeEvery, c.resting())
			if wait.Sleep(ctx, pause) != nil {
				return
			}
			if c.progress == nil {
				continue
			}
			stalled += pause
			if now := c.progress(); now != steps {
				steps, stalled = now, 0
			}
		}
	}
}

// examine collects what the leader knows of its work.
func (c *Consensus) examine(v *voter, stalled time.Duration) health.LeaderStats {
	c.mu.Lock()
	s, last := c.state, c.resignation
	c.mu.Unlock()
	own := v.writes.read()
	hangs := own.pending >= health.HungWriteThreshold
	var tested map[raft.ServerID]time.Duration
	if hangs {
		tested = v.callOthers(s, callWait, request{TestDisk: true})
		own.pending = min(own.pending, v.writes.read().pending) // A shared disk may just have come back for all.
	}
	l := health.LeaderStats{Write: own.low, Pending: own.pending, Stalled: stalled, Slack: c.slack(), Voters: len(s.Servers)}
	for _, server := range s.Servers {
		id := raft.ServerID(server)
		answer := v.trans.answered(id)
		took, passed := tested[id]
		if id == v.id || answer.lost || time.Since(answer.at) > callWait || hangs && !passed {
			continue
		}
		l.Followers = append(l.Followers, health.FollowerStats{
			Node: string(id), Write: max(took, v.trans.meterOf(id).read().high),
			Resigned: last.leader == server.Node() && last.elections+1 == s.Elections,
		})
	}
	return l
}

// callOthers sends a request to all other voters at once, and returns how long those took that carried it out.
func (v *voter) callOthers(s *State, limit time.Duration, in request) map[raft.ServerID]time.Duration {
	took := make(map[raft.ServerID]time.Duration)
	began := time.Now()
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, server := range s.Servers {
		if id := raft.ServerID(server); id != v.id {
			calls.Go(func() { // ended by limit
				if _, err := v.trans.call(id, limit, in, nil); err == nil {
					mu.Lock()
					defer mu.Unlock()
					took[id] = time.Since(began)
				}
			})
		}
	}
	calls.Wait()
	return took
}

// resign tells the voters the evidence, and has next stand for election. Unlike TransferLeadership, it does not wait until next has
// applied all entries, because raft commits nothing while this node writes. If next lacks an entry, another voter wins.
func (c *Consensus) resign(v *voter, next raft.ServerID, evidence string) {
	c.noteResignation(c.id, evidence)
	v.callOthers(c.State(), handOverWait, request{Resigns: evidence})
	if !v.elected() {
		return
	}
	if err := v.trans.TimeoutNow(next, "", v.trans.timeoutNow(), new(raft.TimeoutNowResponse)); err != nil {
		c.log.Warn("leadership not handed over, trying again", "peer", nodeOf(next), "why", evidence, "err", err)
		return
	}
	c.log.Warn("this node hands its leadership over", "peer", nodeOf(next), "why", evidence)
}

// serveSickLeader answers the calls of examine and resign.
func (c *Consensus) serveSickLeader(from topology.NodeID, in request) response {
	if c.State().Leader != from {
		return response{Err: fmt.Sprintf("%s does not lead as far as this node knows", from)}
	}
	if !in.TestDisk {
		c.noteResignation(from, in.Resigns)
		return response{}
	}
	c.hooks.disk()
	if err := c.store.testDisk(); err != nil {
		return response{Err: err.Error()}
	}
	return response{}
}

// testDisk syncs twice, as a write to the log does. It uses a file of its own, so that no real write waits for it.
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

func (c *Consensus) noteResignation(leader topology.NodeID, evidence string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	reason := fmt.Sprintf("%s handed over, because %.200s", leader, evidence)
	c.resignation = resignation{leader, reason, c.state.Elections, time.Now()}
}

// explain returns the reason for the election that led to s, or "" if it did not follow this resignation.
func (r resignation) explain(s *State) string {
	if s.Elections != r.elections+1 || s.Leader == r.leader || time.Since(r.at) > resignationKept {
		return ""
	}
	return r.reason
}
