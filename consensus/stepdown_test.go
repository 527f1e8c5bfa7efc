package consensus

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/tier"
	"weir/topology"
)

// enableFaultInjection makes the config obey the member's diskDelay and stuck fields.
func (m *testMember) enableFaultInjection(c *Config) {
	c.Hooks = &Hooks{Elected: func(uint64) {}, Reached: func(string) {}}
	c.Hooks.Disk = func() {
		if hook := m.beforeWrite.Load(); hook != nil {
			(*hook)()
		}
		for start := time.Now(); time.Since(start) < time.Duration(m.diskDelay.Load()); {
			time.Sleep(100 * time.Millisecond)
		}
	}
	var steps uint64
	c.Progress = func() uint64 {
		if !m.stuck.Load() {
			steps++
		}
		return steps
	}
}

// Node n1 leads n2 and n3, while the observer n4 proposes commands.
func TestUnhealthyLeaderStepsDown(t *testing.T) {
	tier.Slow(t)
	const slow = 700 * time.Millisecond
	for _, c := range []struct {
		name   string
		disks  []time.Duration
		stuck  bool
		reason string // "" if n1 should remain the leader
	}{
		{"slow disk", []time.Duration{slow}, false, "its disk took 700ms"},
		{"hung disk", []time.Duration{time.Hour}, false, "its disk hung"},
		{"stuck orchestrator", nil, true, "its leader loop made no progress"},
		{"all disks are slow", []time.Duration{slow, slow, slow}, false, ""},
		{"all disks nearly hang", []time.Duration{4 * time.Second, 4 * time.Second, 4 * time.Second}, false, ""},
		{"two disks are slow", []time.Duration{slow, slow}, false, ""},
		{"a follower is slow", []time.Duration{0, slow}, false, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				ms := net.startCluster(4, 3)
				defer clearDiskDelays(ms)
				client := ms[3]
				for i, took := range c.disks {
					ms[i].diskDelay.Store(int64(took))
				}
				ms[0].stuck.Store(c.stuck)
				for start := time.Now(); time.Since(start) < 25*time.Second; time.Sleep(time.Second) {
					_ = client.Propose(client.ctx, state.Admit(client.node)) // The proposal may time out on slow disks.
				}
				for _, m := range ms {
					recent := m.State().Recent
					if len(recent) != 1+boolToInt(c.reason != "") || !strings.Contains(recent[len(recent)-1].Reason, c.reason) {
						t.Fatalf("%s knows the elections %+v, want the reason %q", m.node.ID, recent, c.reason)
					}
				}
				if c.reason != "" {
					checkFastCommits(t, ms)
				}
			})
		})
	}
}

// The winner of an election sends heartbeats even while the write of its first entry hangs.
func TestLeaderStepsDownBeforeFirstCommit(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 3)
		defer clearDiskDelays(ms)
		hung, term := ms[2], ms[0].State().Term
		hung.diskDelay.Store(int64(time.Hour))
		hung.campaign()
		s := awaitState(t, ms[0], 10*time.Second, "with a new leader", func(s *state.State) bool { return s.Term > term })
		if s.Leader == hung.node.ID || s.Term < term+2 {
			t.Errorf("%s leads in term %d, want a successor of %s after term %d", s.Leader, s.Term, hung.node.ID, term+1)
		}
	})
}

// clearDiskDelays lets all pending proposals finish. Raft never responds to one that it commits while it shuts down.
func clearDiskDelays(ms []*testMember) {
	for _, m := range ms {
		m.diskDelay.Store(0)
	}
	time.Sleep(time.Second)
}

// checkFastCommits checks that all members see commands sooner than a slow disk could store them.
func checkFastCommits(t *testing.T, ms []*testMember) {
	t.Helper()
	client := ms[len(ms)-1]
	for i := range 3 {
		start := time.Now()
		if err := client.Propose(client.ctx, state.Create(topology.Pipeline{Name: fmt.Sprint("p", i)})); err != nil {
			t.Fatal(err)
		}
		for _, m := range ms {
			awaitState(t, m, 5*time.Second, "with the pipeline", func(s *state.State) bool { return len(s.Pipelines) > i })
		}
		if took := time.Since(start); took > commitDelay*3/2 {
			t.Errorf("command %d reaches all nodes after %v", i, took)
		}
	}
}
