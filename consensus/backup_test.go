package consensus

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/topology"
)

// A backup taken on an observer includes the checkpoints, which only voters receive. Any node of an empty cluster can
// restore it, and all other nodes follow.
func TestBackupRestoresOnAnyNode(t *testing.T) {
	var backup []byte
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 3)
		propose := func(c state.Command) {
			if err := ms[0].Propose(ms[0].ctx, c); err != nil {
				t.Fatal(err)
			}
		}
		propose(state.Create(topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "in", Kind: topology.KindTap}}}))
		propose(state.Create(topology.Pipeline{Name: "owned", Owner: "n1"}))
		propose(state.Claims("p", state.Claim{Role: "in", Partition: "n1:f", Holder: "n1", Boot: 1, Gen: 7}))
		p, _ := ms[0].State().Pipeline("p")
		propose(state.Checkpoints(state.Checkpoint{Pipeline: "p", Role: "in", Partition: "n1:f", Claim: p.Claims[0].Number, Gen: 7, Next: 9, Position: []byte("x")}))
		awaitState(t, ms[3], time.Second, "with the pipelines", func(s *state.State) bool { return len(s.Pipelines) == 2 })
		var stale bool
		var err error
		if backup, stale, err = ms[3].Backup(ms[3].ctx); stale || err != nil {
			t.Fatal(stale, err)
		}
		net.crash(ms[:3]...)
		if _, stale, err := ms[3].Backup(ms[3].ctx); !stale || err != nil {
			t.Errorf("without a leader: stale %v, %v", stale, err)
		}
	})
	for at := range 4 {
		t.Run(fmt.Sprint("at node ", at), func(t *testing.T) {
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				ms := net.startCluster(4, 3)
				time.Sleep(10 * time.Second) // The cluster enters idle mode.
				s, _, err := ReadBackup(backup)
				if err == nil {
					err = ms[at].Restore(ms[at].ctx, s)
				}
				if err != nil {
					t.Fatal(err)
				}
				for _, m := range ms {
					awaitState(t, m, 30*time.Second, "restored", func(s *state.State) bool { return len(s.Pipelines) == 1 })
					if c := m.State().Pipelines[0].Claims[0]; c.Next != 9 || c.Gen == 7 || c.Holder != "" || c.Successor != state.Vacant {
						t.Errorf("%s has %+v", m.node.ID, c)
					}
					if err := m.Restore(m.ctx, s); !errors.Is(err, ErrNotEmpty) {
						t.Errorf("a second restore at %s: %v", m.node.ID, err)
					}
				}
			})
		})
	}
}
