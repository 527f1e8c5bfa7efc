package health

import (
	"strings"
	"testing"
	"time"
)

func TestChooseSuccessor(t *testing.T) {
	const ms, s = time.Millisecond, time.Second
	// followers returns followers named b, c and so on, with the given write latencies.
	followers := func(writes ...time.Duration) (all []FollowerStats) {
		for i, w := range writes {
			all = append(all, FollowerStats{Node: string(rune('b' + i)), Write: w})
		}
		return all
	}
	fast := followers(9*ms, 5*ms)
	afterB := []FollowerStats{{Node: "b", Write: ms, Resigned: true}, {Node: "c", Write: 9 * ms}}
	for _, c := range []struct {
		name           string
		leader         LeaderStats
		next, evidence string
	}{
		{"healthy", LeaderStats{Write: 5 * ms, Voters: 3, Followers: fast}, "", ""},
		{"slow", LeaderStats{Write: s, Voters: 3, Followers: fast}, "c", "took 1s for a write, and the other voters 9ms"},
		{"slower, but fast enough", LeaderStats{Write: 80 * ms, Voters: 3, Followers: fast}, "", ""},
		{"all are slow", LeaderStats{Write: s, Voters: 3, Followers: followers(s, s/2)}, "", ""},
		{"the majority needs a slow follower", LeaderStats{Write: s, Voters: 3, Followers: followers(ms, s)}, "", ""},
		{"the majority needs the leader", LeaderStats{Write: s, Voters: 3, Followers: followers(ms)}, "", ""},
		{"three of five are fast", LeaderStats{Write: s, Voters: 5, Followers: followers(s, 2*ms, ms, 3*ms)}, "d", "voters 3ms"},
		{"alone", LeaderStats{Write: s, Stalled: time.Hour, Voters: 1}, "", ""},
		{"overloaded CPU", LeaderStats{Write: 300 * ms, Pending: 2 * s, Stalled: 15 * s, Slack: 2 * s, Voters: 3, Followers: fast}, "", ""},
		{"one late write", LeaderStats{Pending: s, Voters: 3, Followers: fast}, "", ""},
		{"hung", LeaderStats{Pending: 2 * s, Voters: 3, Followers: fast}, "c", "hung for 2s"},
		{"all hang", LeaderStats{Pending: 3 * s, Voters: 3, Followers: followers(s, s)}, "", ""},
		{"a long step", LeaderStats{Stalled: 9 * s, Voters: 3, Followers: fast}, "", ""},
		{"a long step on slow disks", LeaderStats{Write: s, Stalled: 30 * s, Voters: 3, Followers: followers(s, s)}, "", ""},
		{"stalled", LeaderStats{Stalled: 11 * s, Voters: 3, Followers: fast}, "c", "no progress for 11s"},
		{"stalled, and a voter is dead", LeaderStats{Stalled: 11 * s, Voters: 3, Followers: followers(ms)}, "b", "no progress"},
		{"stalled, with slow followers", LeaderStats{Stalled: time.Hour, Voters: 3, Followers: followers(s, s)}, "", ""},
		{"not back to the last leader", LeaderStats{Write: s, Voters: 3, Followers: afterB}, "c", "took 1s"},
		{"not even if no other answers", LeaderStats{Stalled: time.Hour, Voters: 3, Followers: afterB[:1]}, "", ""},
	} {
		if next, evidence := c.leader.ChooseSuccessor(); next != c.next || !strings.Contains(evidence, c.evidence) {
			t.Errorf("%s: %q because %q, want %q because %q", c.name, next, evidence, c.next, c.evidence)
		}
	}
}
