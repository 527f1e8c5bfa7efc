package health

import (
	"testing"
	"time"
)

func TestJudge(t *testing.T) {
	const s = time.Second
	now := time.Unix(1000, 0)
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	failing := func(passed, streak uint64, rescued, probes int) Node {
		return Node{Vitals: Vitals{Passed: passed, Streak: streak}, Rescued: rescued, Probes: probes, FailingSince: ago(3 * s)}
	}
	hung := func(d time.Duration) Node { return Node{Vitals: Vitals{Hung: d}} }
	works := Node{PassedAt: now, StoredAt: now, Through: now}
	idle := Node{Through: now}
	plain, keyed, once := Edge{}, Edge{Keyed: true}, Edge{Once: true}
	for _, c := range []struct {
		name       string
		node, peer Node
		edge       Edge
		want       Standing
	}{
		{"one failure", failing(9, 1, 1, 0), works, plain, Trusted},
		{"a streak without evidence", failing(9, 50, 0, 9), works, plain, Doubted},
		{"its records succeed elsewhere", failing(9, 4, 2, 2), works, plain, Out},
		{"all fail", failing(0, 9, 2, 0), failing(0, 2, 0, 0), plain, Alike},
		{"all fail at times", failing(9, 4, 4, 0), Node{Vitals: Vitals{Rate: 0.3, BlameRate: 0.3}}, plain, Alike},
		{"it fails far more than that", failing(9, 20, 4, 0), Node{Vitals: Vitals{Rate: 0.3, BlameRate: 0.3}}, plain, Out},
		{"its only peer is out", failing(9, 4, 2, 2), Node{Standing: Out}, plain, Alike},

		{"one attempt, and few probes", failing(9, 50, 0, 3), works, once, Doubted},
		{"one attempt, and many probes", failing(9, 50, 0, 4), works, once, Out},

		{"two bad keys", failing(9, 2, 0, 0), works, keyed, Doubted},
		{"its only key, from the start", failing(0, 2, 0, 0), idle, keyed, Out},
		{"three keys while the peer works", failing(9, 3, 0, 0), works, keyed, Out},
		{"three keys at the end of the input", failing(9, 3, 0, 0), idle, keyed, Doubted},
		{"three keys for long", Node{Vitals: Vitals{Passed: 9, Streak: 3}, FailingSince: ago(5 * s)}, idle, keyed, Out},
		{"many keys at the end of the input", failing(9, 8, 0, 0), idle, keyed, Out},
		{"the peer has yet to reach the bad records", failing(9, 50, 0, 0), Node{PassedAt: now, Through: ago(9 * s)}, keyed, Doubted},
		{"the peer is past the bad records", failing(9, 50, 0, 0), Node{PassedAt: now, Through: now, StreakAt: ago(4 * s), BlamedAt: ago(4 * s), Longest: 30}, keyed, Alike},
		{"the peer had two bad records", failing(9, 50, 0, 0), Node{PassedAt: now, Through: now, StreakAt: ago(s), BlamedAt: ago(s), Longest: 2}, keyed, Out},
		{"the peer has two bad records now", failing(9, 14, 0, 0), failing(400, 2, 0, 0), keyed, Doubted},
		{"the peer begins to fail alike", failing(9, 14, 0, 0), failing(400, 4, 0, 0), keyed, Alike},
		{"three keys beside a flaky peer", failing(9, 3, 0, 0), Node{Vitals: Vitals{Rate: 0.15, BlameRate: 0.15}}, keyed, Doubted},
		{"three keys where many records fail", failing(9, 3, 0, 0), Node{Vitals: Vitals{Rate: 0.3, BlameRate: 0.3}}, keyed, Alike},
		{"the peer waits for a service", failing(9, 50, 0, 0), Node{Vitals: Vitals{Streak: 9, Rate: 1, Later: true}}, keyed, Doubted},
		{"the peer has just waited for it", failing(9, 50, 0, 0), Node{PassedAt: now, Through: now, StreakAt: ago(4 * s), Longest: 30}, keyed, Doubted},
		{"the peer is long past them", failing(9, 50, 0, 0), Node{PassedAt: now, Through: now, StreakAt: ago(6 * s), Longest: 30}, keyed, Out},

		{"a slow write", hung(9 * s), works, plain, Trusted},
		{"a hung write", hung(10 * s), works, plain, Out},
		{"a slow write beside an idle peer", hung(29 * s), idle, plain, Trusted},
		{"a hung write beside an idle peer", hung(30 * s), idle, plain, Out},
		{"the store is away, and the peer idle", Node{Vitals: Vitals{Hung: time.Hour, Refused: true}}, idle, plain, Trusted},
		{"the store hangs for all", hung(time.Hour), hung(s), plain, Trusted},
		{"the store is slow for all", hung(20 * s), Node{Vitals: Vitals{Slowest: 15 * s}, StoredAt: now}, plain, Trusted},
		{"a probe hangs", Node{Vitals: Vitals{Hung: 2 * s}, Standing: Out}, idle, plain, Out},
	} {
		got := Judge(&c.node, []*Node{&c.node, &c.peer}, c.edge, now)
		if got.Standing != c.want || (got.Evidence != "") != (c.want == Out) {
			t.Errorf("%s: %+v, want standing %d", c.name, got, c.want)
		}
	}
}

func TestHungWriteMovesOnceBesideIdlePeers(t *testing.T) {
	n := &Node{Vitals: Vitals{Hung: time.Minute}}
	if got := Judge(n, []*Node{{Standing: Out}, n, {}}, Edge{}, time.Unix(1000, 0)); got.Standing != Trusted {
		t.Errorf("%+v", got)
	}
}
