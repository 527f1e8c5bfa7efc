package health

import (
	"testing"
	"time"
)

func TestEvaluate(t *testing.T) {
	const s = time.Second
	now := time.Unix(1000, 0)
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	failing := func(passed, streak uint64, rescued, probes int) NodeState {
		return NodeState{Vitals: Vitals{Passed: passed, Streak: streak}, Rescued: rescued, Probes: probes, FailingSince: ago(3 * s)}
	}
	hung := func(d time.Duration) NodeState { return NodeState{Vitals: Vitals{Hung: d}} }
	works := NodeState{PassedAt: now, StoredAt: now, Through: now}
	idle := NodeState{Through: now}
	plain, keyed, once := EdgeTraits{}, EdgeTraits{Keyed: true}, EdgeTraits{Once: true}
	for _, c := range []struct {
		name       string
		node, peer NodeState
		edge       EdgeTraits
		want       Standing
	}{
		{"one failure", failing(9, 1, 1, 0), works, plain, Healthy},
		{"a streak without evidence", failing(9, 50, 0, 9), works, plain, Suspect},
		{"its records succeed elsewhere", failing(9, 4, 2, 2), works, plain, Ejected},
		{"all fail", failing(0, 9, 2, 0), failing(0, 2, 0, 0), plain, FailingLikePeers},
		{"all fail at times", failing(9, 4, 4, 0), NodeState{Vitals: Vitals{Rate: 0.3, BlameRate: 0.3}}, plain, FailingLikePeers},
		{"it fails far more than that", failing(9, 20, 4, 0), NodeState{Vitals: Vitals{Rate: 0.3, BlameRate: 0.3}}, plain, Ejected},
		{"its only peer is out", failing(9, 4, 2, 2), NodeState{Standing: Ejected}, plain, FailingLikePeers},

		{"one attempt, and few probes", failing(9, 50, 0, 3), works, once, Suspect},
		{"one attempt, and many probes", failing(9, 50, 0, 4), works, once, Ejected},

		{"two bad keys", failing(9, 2, 0, 0), works, keyed, Suspect},
		{"its only key, from the start", failing(0, 2, 0, 0), idle, keyed, Ejected},
		{"three keys while the peer works", failing(9, 3, 0, 0), works, keyed, Ejected},
		{"three keys at the end of the input", failing(9, 3, 0, 0), idle, keyed, Suspect},
		{"three keys for long", NodeState{Vitals: Vitals{Passed: 9, Streak: 3}, FailingSince: ago(5 * s)}, idle, keyed, Ejected},
		{"many keys at the end of the input", failing(9, 8, 0, 0), idle, keyed, Ejected},
		{"the peer has yet to reach the bad records", failing(9, 50, 0, 0), NodeState{PassedAt: now, Through: ago(9 * s)}, keyed, Suspect},
		{"the peer is past the bad records", failing(9, 50, 0, 0), NodeState{PassedAt: now, Through: now, StreakAt: ago(4 * s), BlamedAt: ago(4 * s), Longest: 30}, keyed, FailingLikePeers},
		{"the peer had two bad records", failing(9, 50, 0, 0), NodeState{PassedAt: now, Through: now, StreakAt: ago(s), BlamedAt: ago(s), Longest: 2}, keyed, Ejected},
		{"the peer has two bad records now", failing(9, 14, 0, 0), failing(400, 2, 0, 0), keyed, Suspect},
		{"the peer begins to fail alike", failing(9, 14, 0, 0), failing(400, 4, 0, 0), keyed, FailingLikePeers},
		{"three keys beside a flaky peer", failing(9, 3, 0, 0), NodeState{Vitals: Vitals{Rate: 0.15, BlameRate: 0.15}}, keyed, Suspect},
		{"three keys where many records fail", failing(9, 3, 0, 0), NodeState{Vitals: Vitals{Rate: 0.3, BlameRate: 0.3}}, keyed, FailingLikePeers},
		{"the peer waits for a service", failing(9, 50, 0, 0), NodeState{Vitals: Vitals{Streak: 9, Rate: 1, Later: true}}, keyed, Suspect},
		{"the peer has just waited for it", failing(9, 50, 0, 0), NodeState{PassedAt: now, Through: now, StreakAt: ago(4 * s), Longest: 30}, keyed, Suspect},
		{"the peer is long past them", failing(9, 50, 0, 0), NodeState{PassedAt: now, Through: now, StreakAt: ago(6 * s), Longest: 30}, keyed, Ejected},

		{"a slow write", hung(9 * s), works, plain, Healthy},
		{"a hung write", hung(10 * s), works, plain, Ejected},
		{"a slow write beside an idle peer", hung(29 * s), idle, plain, Healthy},
		{"a hung write beside an idle peer", hung(30 * s), idle, plain, Ejected},
		{"the store is away, and the peer idle", NodeState{Vitals: Vitals{Hung: time.Hour, Refused: true}}, idle, plain, Healthy},
		{"the store hangs for all", hung(time.Hour), hung(s), plain, Healthy},
		{"the store is slow for all", hung(20 * s), NodeState{Vitals: Vitals{Slowest: 15 * s}, StoredAt: now}, plain, Healthy},
		{"a probe hangs", NodeState{Vitals: Vitals{Hung: 2 * s}, Standing: Ejected}, idle, plain, Ejected},
	} {
		got := Evaluate(&c.node, []*NodeState{&c.node, &c.peer}, c.edge, now)
		if got.Standing != c.want || (got.Evidence != "") != (c.want == Ejected) {
			t.Errorf("%s: %+v, want standing %d", c.name, got, c.want)
		}
	}
}

func TestIdlePeersCannotEjectSecondHungNode(t *testing.T) {
	n := &NodeState{Vitals: Vitals{Hung: time.Minute}}
	if got := Evaluate(n, []*NodeState{{Standing: Ejected}, n, {}}, EdgeTraits{}, time.Unix(1000, 0)); got.Standing != Healthy {
		t.Errorf("%+v", got)
	}
}
