package consensus

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/topology"
)

// allowFaults connects the member's disk and stuck to its config.
func (m *member) allowFaults(c *Config) {
	c.Hooks = &Hooks{Elected: func(uint64) {}, Reached: func(string) {}}
	c.Hooks.Disk = func() {
		for start := time.Now(); time.Since(start) < time.Duration(m.disk.Load()); {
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

// Node n1 leads n2 and n3, while the watcher n4 proposes commands.
func TestSickLeader(t *testing.T) {
	tier.Slow(t)
	const slow = 700 * time.Millisecond
	for _, c := range []struct {
		name   string
		disks  []time.Duration
		stuck  bool
		reason string // "" = n1 stays
	}{
		{"slow disk", []time.Duration{slow}, false, "its disk took 700ms"},
		{"hung disk", []time.Duration{time.Hour}, false, "its disk hung"},
		{"stuck orchestrator", nil, true, "its orchestrator made no progress"},
		{"all disks are slow", []time.Duration{slow, slow, slow}, false, ""},
		{"all disks nearly hang", []time.Duration{4 * time.Second, 4 * time.Second, 4 * time.Second}, false, ""},
		{"two disks are slow", []time.Duration{slow, slow}, false, ""},
		{"a follower is slow", []time.Duration{0, slow}, false, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T, net *fabric) {
				ms := net.cluster(4, 3)
				defer mendDisks(ms)
				client := ms[3]
				for i, took := range c.disks {
					ms[i].disk.Store(int64(took))
				}
				ms[0].stuck.Store(c.stuck)
				for start := time.Now(); time.Since(start) < 25*time.Second; time.Sleep(time.Second) {
					_ = client.Propose(client.ctx, Admit(client.node)) // Slow disks may let it time out.
				}
				for _, m := range ms {
					recent := m.State().Recent
					if len(recent) != 1+toInt(c.reason != "") || !strings.Contains(recent[len(recent)-1].Reason, c.reason) {
						t.Fatalf("%s knows the elections %+v, want the reason %q", m.node.ID, recent, c.reason)
					}
				}
				if c.reason != "" {
					commitsQuickly(t, ms)
				}
			})
		})
	}
}

// mendDisks lets all proposals end. Raft never answers one that it commits while it shuts down.
func mendDisks(ms []*member) {
	for _, m := range ms {
		m.disk.Store(0)
	}
	time.Sleep(time.Second)
}

// commitsQuickly checks that all members see commands sooner than a slow disk could store them.
func commitsQuickly(t *testing.T, ms []*member) {
	t.Helper()
	client := ms[len(ms)-1]
	for i := range 3 {
		start := time.Now()
		if err := client.Propose(client.ctx, Create(topology.Pipeline{Name: fmt.Sprint("p", i)})); err != nil {
			t.Fatal(err)
		}
		for _, m := range ms {
			await(t, m, 5*time.Second, "with the pipeline", func(s *State) bool { return len(s.Pipelines) > i })
		}
		if took := time.Since(start); took > 3*commitEvery {
			t.Errorf("command %d reaches all nodes after %v", i, took)
		}
	}
}

func TestDiskTestLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	s, err := OpenStore(StoreConfig{Path: filepath.Join(dir, "log")})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.testDisk(); err != nil {
		t.Fatal(err)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("the directory has %v, %v", files, err)
	}
}
