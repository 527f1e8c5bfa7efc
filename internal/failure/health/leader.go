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
	// orchestratorStallTimeout is how long one iteration of the orchestrator's loop may take. An iteration waits for other
	// nodes only with shorter timeouts, so an unresponsive node cannot make the leader look stalled.
	orchestratorStallTimeout = 10 * time.Second
	// maxCommitsPerIteration is the most Raft commits that one such iteration waits for. In the worst case it adds five
	// voters, and each takes three commits.
	maxCommitsPerIteration = 15
)

// LeaderStats holds a leader's measurements of itself and its followers.
type LeaderStats struct {
	Write     time.Duration   // latency of its log writes over the last few seconds
	Pending   time.Duration   // how long its current write has been running
	Stalled   time.Duration   // time since its orchestrator's loop last made an iteration
	Slack     time.Duration   // margin that it adds to its timeouts, because its own CPU is overloaded
	Voters    int             // number of voters, including itself and unresponsive ones
	Followers []FollowerStats // the other voters that respond
}

// FollowerStats holds the leader's measurements of another voter.
type FollowerStats struct {
	Node string
	// Write is how long the follower takes to confirm a write, including the round trip. While the leader's own write
	// hangs, earlier measurements prove nothing: the voters may share storage that hangs for all of them. The caller must
	// then have the follower make a test write, and include its duration here.
	Write time.Duration
	// Resigned is set if the follower stepped down in favor of this leader. It does not get the leadership back.
	Resigned bool
}

// ChooseSuccessor returns the follower that should take over the leadership, and a description of the reason. Both are
// empty if the leader should remain.
func (l LeaderStats) ChooseSuccessor() (node, evidence string) {
	byLatency := slices.SortedStableFunc(slices.Values(l.Followers), func(a, b FollowerStats) int { return cmp.Compare(a.Write, b.Write) })
	i := slices.IndexFunc(byLatency, func(f FollowerStats) bool { return !f.Resigned })
	if i < 0 {
		return "", ""
	}
	successor := byLatency[i]
	ownLatency := max(l.Write, l.Pending)

	// Commits only get faster if the followers form a fast majority without this node.
	if majority := l.Voters/2 + 1; len(byLatency) >= majority {
		majorityLatency := byLatency[majority-1].Write
		rounded := max(majorityLatency.Round(time.Millisecond), time.Millisecond)
		// An overloaded CPU makes a write look slower by one scheduling delay, which must not count against the disk. Slack is
		// defined as four such delays.
		allowance := l.Slack / 4
		switch {
		case l.Pending >= max(HungWriteThreshold+allowance, slowVoterFactor*majorityLatency):
			return successor.Node, fmt.Sprintf("its disk hung for %v, while the other voters wrote in %v", l.Pending.Round(SlowWriteThreshold), rounded)
		case l.Write >= max(SlowWriteThreshold+allowance, slowVoterFactor*majorityLatency):
			return successor.Node, fmt.Sprintf("its disk took %v for a write, and the other voters %v", l.Write.Round(time.Millisecond), rounded)
		}
	}

	// The other reason to step down is a stalled orchestrator. Its timeout is extended for an overloaded CPU, and by the time
	// that the commits of one iteration may take. The successor must not be a slow voter.
	timeout := orchestratorStallTimeout + 2*l.Slack + maxCommitsPerIteration*(ownLatency+successor.Write)
	if l.Stalled >= timeout && successor.Write < max(SlowWriteThreshold, slowVoterFactor*ownLatency) {
		return successor.Node, fmt.Sprintf("its leader loop made no progress for %v", l.Stalled.Round(time.Second))
	}
	return "", ""
}
