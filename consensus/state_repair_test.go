package consensus

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/topology"
)

// divergeState modifies a node's State as if it had applied an entry differently. A voter also takes a snapshot of the
// modified State.
func divergeState(t *testing.T, m *testMember, change func(*state.State)) {
	t.Helper()
	release := m.applyLock.Acquire()
	s, v := *m.State(), m.currentVoter()
	change(&s)
	if v != nil {
		v.ReplaceState(&s)
	}
	m.mu.Lock()
	m.state, m.repairUnsaved = &s, true
	m.mu.Unlock()
	release()
	if v != nil {
		if err := v.Snapshot(); err != nil {
			t.Fatal(err)
		}
	}
}

func matchesStateOf(lead *testMember) func(*state.State) bool {
	return func(s *state.State) bool {
		return s.Hash() == lead.State().Hash() && state.JobsHash(s) == state.JobsHash(lead.State())
	}
}

func mustPropose(t *testing.T, m *testMember, cmds ...state.Command) {
	t.Helper()
	for _, c := range cmds {
		if err := m.Propose(m.ctx, c); err != nil {
			t.Fatal(err)
		}
	}
}

func jobsPipeline() topology.Pipeline {
	return topology.Pipeline{Name: "p", Roles: []topology.Role{
		{Name: "in", Kind: topology.KindTap, Jobs: &topology.Jobs{Max: 10000, History: 10}},
	}}
}

func TestStateRepairSurvivesRestart(t *testing.T) {
	for name, change := range map[string]func(*state.State){
		"epoch behind": func(s *state.State) { s.Epoch-- },
		"epoch ahead":  func(s *state.State) { s.Epoch += 3 },
		"no pipeline":  func(s *state.State) { s.Pipelines = nil },
		"no jobs":      func(s *state.State) { s.Pipelines = slices.Clone(s.Pipelines); s.Pipelines[0].Jobs = nil },
	} {
		t.Run(name, func(t *testing.T) {
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				net.addStores(4)
				ms := net.startCluster(4, 3)
				lead := ms[0]
				mustPropose(t, lead, state.Create(jobsPipeline()), state.Submit("p", state.Job{ID: "j", Doc: []byte("1")}))
				time.Sleep(300 * time.Millisecond)
				for _, m := range ms[1:] {
					divergeState(t, m, change)
				}
				mustPropose(t, lead, state.Submit("p", state.Job{ID: "k", Doc: []byte("2")}))
				time.Sleep(300 * time.Millisecond)
				for _, m := range ms[1:] {
					awaitState(t, m, time.Minute, "healed", matchesStateOf(lead))
				}
				time.Sleep(time.Second)
				want := lead.State()
				net.crash(ms...)
				again := []*testMember{net.restart(4), net.restart(3), net.restart(2)} // without the node that had the correct State
				for _, m := range again {
					if got := m.State(); got.Hash() != want.Hash() {
						t.Errorf("%s starts with %+v, want %+v", m.node.ID, got, want)
					}
				}
				got := awaitLeader(t, 5*time.Second, again...).State() // rebuilt from a snapshot and the log
				if got.Epoch != want.Epoch || state.JobsHash(got) != state.JobsHash(want) {
					t.Errorf("the next leader has %+v, want %+v", got, want)
				}
			})
		})
	}
}

// The leader's State is ahead of a voter's log when it arrives. No entry may be applied twice, or skipped.
func TestStateRepairDuringCommits(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 3)
		lead := ms[0]
		mustPropose(t, lead, state.Create(jobsPipeline()))
		time.Sleep(300 * time.Millisecond)
		for _, m := range ms[1:] {
			divergeState(t, m, func(s *state.State) { s.Epoch += 7 })
		}
		for i := range 200 {
			mustPropose(t, lead, state.Submit("p", state.Job{ID: fmt.Sprint(i), Doc: []byte("1")}))
			time.Sleep(15 * time.Millisecond)
		}
		for _, m := range ms[1:] {
			if got, want := m.State().Epoch, lead.State().Epoch; got != want {
				t.Errorf("%s has epoch %d, want %d", m.node.ID, got, want)
			}
		}
		for _, m := range ms[1:] {
			awaitState(t, m, time.Second, "equal", matchesStateOf(lead))
		}
	})
}

// Observers do not receive checkpoints, and so have lower indexes. That must not count as divergence.
func TestMatchingStatesAreNotRepaired(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 3)
		lead, watcher := ms[0], ms[3]
		mustPropose(t, lead, state.Create(jobsPipeline()), state.Claims("p", state.Claim{Role: "in", Partition: "x", Holder: "n1", Gen: 1}))
		number := lead.State().Pipelines[0].Claims[0].Number
		for next := range uint64(10) {
			mustPropose(t, lead, state.Checkpoints(state.Checkpoint{Pipeline: "p", Role: "in", Partition: "x", Claim: number, Gen: 1, Next: next + 1}))
			time.Sleep(400 * time.Millisecond)
		}
		s := watcher.State()
		f, err := watcher.queryLeader(watcher.ctx, s, queryHashes)
		if err != nil || f.Hash != s.Hash() || s.Index != number {
			t.Errorf("the watcher has hash %s at index %d, want %s at %d (%v)", s.Hash(), s.Index, f.Hash, number, err)
		}
	})
}
