package sim

import (
	"testing"
	"time"

	"weir/internal/tier"
	"weir/sim/internal/check"
	"weir/sim/internal/timeline"
)

// A worker crashes repeatedly, and returns each time under a new ID at the same address. Its peers must not dial the
// dead node ten times a second, because each attempt is a handshake of about twenty packets.
func TestCrashLoopIsCheap(t *testing.T) {
	tier.In(t, tier.E2E)
	text := "length 15s\nrate 20\nrole work nodes 3\nbare 3\nevery 400ms from 5s until 12s restart work-1"
	r := Run(Config{Scenario: mustParse(t, "crash loop", text, Shape{}), Seed: 1})
	checkHeld(t, r)
	// The period is fixed, because a run continues for as long as its checks wait for something.
	const period = 16500 * time.Millisecond
	packets := r.packetsBySample[min(int(period/timeline.SampleInterval), len(r.packetsBySample)-1)]
	t.Log(packets, "packets")
	if limit := uint64(23_000); packets > limit {
		t.Errorf("%d packets in %v, want at most %d", packets, period, limit)
	}
}

// A node with a disk keeps its ID when it restarts. Without a disk it gets a new one.
func TestRestartKeepsTheID(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, test := range []struct{ text, second string }{
		{"disks\n", "work-1"},
		{"", "work-1.2"},
	} {
		r := Run(Config{Scenario: mustParse(t, "restart", test.text+"length 15s\nrate 20\nnodes 7\nat 8s move work-1", Shape{}), Seed: 1})
		checkHeld(t, r)
		var starts []string
		for _, e := range r.History.All {
			if e.Kind == check.EventStarted && check.RoleOf(check.NameOf(e.Node)) == "work" && (e.N > 1 || e.Node == "work-1") {
				starts = append(starts, string(e.Node))
			}
		}
		if len(starts) != 2 || starts[1] != test.second {
			t.Errorf("%qwork-1 starts as %q, want %s at the second start", test.text, starts, test.second)
		}
	}
}

// A node restarts under a new ID at the same address, and becomes the leader. It must evict its previous incarnation,
// or the keys of that node would wait forever.
func TestLeaderAtTheAddressOfADeadNode(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	text := "length 15s\nrate 20\nkeys 10\nnodes 4\nrole work nodes 1\nat 5s restart work-1"
	checkAllAcked(t, Run(Config{Scenario: mustParse(t, "same address", text, Shape{}), Seed: 1}))
}
