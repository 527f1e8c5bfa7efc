package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// This file decides when a Raft leader should transfer its leadership, and to whom. A leader with a slow disk or a
// stalled orchestrator still sends heartbeats, so Raft alone would never replace it. The code is pure.

const (
	// SlowWriteThreshold is the latency from which log writes count as slow. A spinning disk needs about 30 ms for the
	// two syncs of a write.
	SlowWriteThreshold = 100 * time.Millisecond
	// HungWriteThreshold is the duration from which a single write proves that the disk is bad. It is well below the 5 s
	// after which a node gives up on a write to its Raft log and exits.
	HungWriteThreshold = 2 * time.Second
	// slowVoterFactor is how many times longer than the other voters a slow voter takes.
	slowVoterFactor = 5
	// orchestratorStallTimeout is how long one step, an iteration of the orchestrator's loop, may take. The timeouts with
	// which a step waits for other nodes are shorter.
	orchestratorStallTimeout = 10 * time.Second
	// maxCommitsPerStep is the most Raft commits that one step waits for: three for each of five new voters.
	maxCommitsPerStep = 15
)

// LeaderStats holds a leader's measurements of itself and its followers.
type LeaderStats struct {
	Write     time.Duration   // latency of its log writes over the last few seconds
	Pending   time.Duration   // how long its current write has been running
	Stalled   time.Duration   // time since the last step of its orchestrator
	Slack     time.Duration   // margin that it adds to its timeouts, because its own CPU is overloaded
	Voters    int             // number of voters, including itself and unresponsive ones
	Followers []FollowerStats // the other voters that respond
}

// FollowerStats holds the leader's measurements of another voter.
type FollowerStats struct {
	Node string
	// Write is how long the follower takes to confirm a write, including the round trip. While the leader's own write
	// hangs, this must come from a concurrent test of the follower's disk, because the disks of all voters may hang
	// together.
	Write time.Duration
	// Resigned is set if the follower stepped down in favor of this leader. It does not get the leadership back.
	Resigned bool
}

// ChooseSuccessor returns the follower that should take over the leadership, and a description of the reason. Both are
// empty if the leader should remain.
func (l LeaderStats) ChooseSuccessor() (node, evidence string) {
	fastest := slices.SortedStableFunc(slices.Values(l.Followers), func(a, b FollowerStats) int { return cmp.Compare(a.Write, b.Write) })
	i := slices.IndexFunc(fastest, func(f FollowerStats) bool { return !f.Resigned })
	if i < 0 {
		return "", ""
	}
	successor := fastest[i]
	ownLatency := max(l.Write, l.Pending)

	// Commits only get faster if the followers form a fast majority without this node.
	if majority := l.Voters/2 + 1; len(fastest) >= majority {
		majorityLatency := fastest[majority-1].Write
		rounded := max(majorityLatency.Round(time.Millisecond), time.Millisecond)
		// Slack is four times the scheduling delay of the overloaded CPU, and a write incurs that delay once.
		allowance := l.Slack / 4
		switch {
		case l.Pending >= max(HungWriteThreshold+allowance, slowVoterFactor*majorityLatency):
			return successor.Node, fmt.Sprintf("its disk hung for %v, while the other voters wrote in %v", l.Pending.Round(SlowWriteThreshold), rounded)
		case l.Write >= max(SlowWriteThreshold+allowance, slowVoterFactor*majorityLatency):
			return successor.Node, fmt.Sprintf("its disk took %v for a write, and the other voters %v", l.Write.Round(time.Millisecond), rounded)
		}
	}

	timeout := orchestratorStallTimeout + 2*l.Slack + maxCommitsPerStep*(ownLatency+successor.Write)
	if l.Stalled >= timeout && successor.Write < max(SlowWriteThreshold, slowVoterFactor*ownLatency) {
		return successor.Node, fmt.Sprintf("its orchestrator made no progress for %v", l.Stalled.Round(time.Second))
	}
	return "", ""
}
