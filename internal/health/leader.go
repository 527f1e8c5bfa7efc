package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Pure: when a leader should hand over, and to whom.

const (
	// SlowWriteThreshold is the time from which a write to the log counts as slow. A spinning disk needs about 30 ms for its two syncs.
	SlowWriteThreshold = 100 * time.Millisecond
	// HungWriteThreshold is the time from which a single write is evidence. After 5 s, the node would exit.
	HungWriteThreshold = 2 * time.Second
	// slowerFactor is how many times as long as another voter a slow one takes.
	slowerFactor = 5
	// stalledAfter is how long the orchestrator may take for one step. Its own waits for other nodes are shorter.
	stalledAfter = 10 * time.Second
	// stepCommits is the most commits that one step waits for: three for each of five new voters.
	stepCommits = 15
)

// LeaderStats is what a leader knows of its own work.
type LeaderStats struct {
	Write     time.Duration   // how long its writes to the log have taken for some seconds
	Pending   time.Duration   // how long its present write has lasted
	Stalled   time.Duration   // since the last step of its orchestrator
	Slack     time.Duration   // how much longer it waits for others, because its CPU is overloaded
	Voters    int             // with itself, and with those that do not answer
	Followers []FollowerStats // the voters that answer
}

// FollowerStats is a voter as its leader sees it.
type FollowerStats struct {
	Node string
	// Write is how long it takes to confirm a write, with the round trip. While the leader's write hangs, this must come from a test
	// of its disk at the same time, because the disks of all voters may hang together.
	Write time.Duration
	// Resigned says that it has handed over to this leader, so it does not get the leadership back.
	Resigned bool
}

// ChooseSuccessor returns the follower that should lead instead, and the evidence. Both are empty if the leader should stay.
func (l LeaderStats) ChooseSuccessor() (node, evidence string) {
	fastest := slices.SortedStableFunc(slices.Values(l.Followers), func(a, b FollowerStats) int { return cmp.Compare(a.Write, b.Write) })
	i := slices.IndexFunc(fastest, func(f FollowerStats) bool { return !f.Resigned })
	if i < 0 {
		return "", ""
	}
	next := fastest[i]
	own := max(l.Write, l.Pending)

	// Commits only get faster if the followers make a fast majority without this node.
	if majority := l.Voters/2 + 1; len(fastest) >= majority {
		others := fastest[majority-1].Write
		shown := max(others.Round(time.Millisecond), time.Millisecond)
		late := l.Slack / 4 // Slack allows for four delays, and a write meets one.
		switch {
		case l.Pending >= max(HungWriteThreshold+late, slowerFactor*others):
			return next.Node, fmt.Sprintf("its disk hung for %v, while the other voters wrote in %v", l.Pending.Round(SlowWriteThreshold), shown)
		case l.Write >= max(SlowWriteThreshold+late, slowerFactor*others):
			return next.Node, fmt.Sprintf("its disk took %v for a write, and the other voters %v", l.Write.Round(time.Millisecond), shown)
		}
	}

	patience := stalledAfter + 2*l.Slack + stepCommits*(own+next.Write)
	if l.Stalled >= patience && next.Write < max(SlowWriteThreshold, slowerFactor*own) {
		return next.Node, fmt.Sprintf("its orchestrator made no progress for %v", l.Stalled.Round(time.Second))
	}
	return "", ""
}
