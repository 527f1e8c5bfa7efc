package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/timeline"
	"weir/topology"
)

// threeVoters is a cluster with almost no load, in which the three nodes without a role are the voters.
const threeVoters = "graph source -> sink\nrole sink nodes 1\nbare 3\ndisks\nrate 1\n"

func TestLeaderChecker(t *testing.T) {
	members := make([]*member, 3)
	var ids []topology.NodeID
	for i := range members {
		ids = append(ids, topology.NodeID(fmt.Sprint("n", i)))
		members[i] = &member{current: &incarnation{id: ids[i]}}
	}
	first, others := members[:1], members[1:]
	starve := func(d time.Duration) stepAction { return stepAction{verb: verbStarve, delay: d} }
	for name, test := range map[string]struct {
		running  int
		leads    bool
		action   stepAction
		groups   [][]*member
		violated bool
	}{
		"a leader":                 {running: 3, leads: true},
		"no leader":                {running: 2, violated: true},
		"no majority":              {running: 1},
		"short stalls":             {2, false, starve(maxToleratedStall), [][]*member{first}, true},
		"two starved voters":       {2, false, starve(maxToleratedStall), [][]*member{members}, false},
		"long stalls":              {2, false, starve(2 * time.Second), [][]*member{first}, false},
		"a minority is cut off":    {3, false, stepAction{verb: verbPartition}, [][]*member{others, first}, true},
		"the majority is split":    {2, false, stepAction{verb: verbPartition}, [][]*member{first, others}, false},
		"some packets are lost":    {3, false, stepAction{verb: verbLoss, fraction: 0.05}, nil, true},
		"most packets are lost":    {3, false, stepAction{verb: verbLoss, fraction: 0.8}, nil, false},
		"slow disks":               {3, false, stepAction{verb: verbLag, delay: time.Second}, [][]*member{members}, true},
		"hung disks":               {3, false, stepAction{verb: verbLag, delay: time.Minute}, [][]*member{members}, false},
		"long paths":               {3, false, stepAction{verb: verbDelay, delay: time.Second}, nil, true},
		"firewalls and a relay":    {3, false, stepAction{verb: verbFirewall}, [][]*member{others}, true},
		"firewalls and no relay":   {3, false, stepAction{verb: verbFirewall}, [][]*member{members}, false},
		"a fault that spares Raft": {3, false, stepAction{verb: verbStall}, [][]*member{members}, true},
	} {
		c := newLeaderChecker(true)
		c.observeStep(test.action, test.groups, members, 0, time.Minute)
		views := slices.Repeat([]node.View{{IsVoter: true, Voters: ids, Leads: test.leads}}, test.running)
		for now := time.Duration(0); now <= maxLeaderlessTime; now += timeline.SampleInterval {
			c.observe(clusterSample{at: now, running: members[:test.running], views: views})
		}
		if (c.violations != nil) != test.violated {
			t.Errorf("%s: got violations %v, want some: %t", name, c.violations, test.violated)
		}
	}
}

// TestFailoverDuringStalls kills the leader while some or all voters stall in bursts, and one of them possibly all
// the time. In half of the seeds another voter is down until shortly after that, so that only one
// candidate has the entire log.
func TestFailoverDuringStalls(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	forLeaderSeeds(t, "time without a leader", maxLeaderlessTime, func(t *testing.T, r *rand.Rand) time.Duration {
		text := threeVoters + "length 26s\n"
		for n, i := range r.Perm(3)[:1+r.IntN(3)] {
			from, stall := randomMillis(r, 4000, 9000), randomMillis(r, 300, 1500)
			if n == 0 && r.IntN(2) == 0 {
				text += fmt.Sprintf("at %v starve bare-%d %v\n", from, i+1, stall)
			} else {
				text += fmt.Sprintf("every %v from %v starve bare-%d %v for 3500ms\n", randomMillis(r, 4000, 9000), from, i+1, stall)
			}
		}
		killAt := randomMillis(r, 10000, 12000)
		if r.IntN(2) == 0 {
			text += fmt.Sprintf("at 5s kill random follower for %v\n", killAt-5*time.Second+randomMillis(r, 0, 3000))
		}
		text += fmt.Sprintf("at %v kill leader\n", killAt)
		res := Run(Config{Scenario: mustParse(t, "stalls", text, Shape{}), Seed: r.Uint64()})
		t.Logf("%v without a leader, elections %v in\n%s", res.longestLeaderless, res.Timeline.Elections, text)
		checkHeld(t, res)
		return res.longestLeaderless + timeline.SampleInterval // The leader came before the next sample.
	})
}
