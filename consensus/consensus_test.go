package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/topology"
)

// withTestNetwork runs f with an in-memory network in a synctest bubble, and fails if any goroutine is left running.
func withTestNetwork(t *testing.T, f func(t *testing.T, net *testNetwork)) {
	synctest.Test(t, func(t *testing.T) {
		net := newTestNetwork(t)
		defer net.stopAll()
		f(t, net)
	})
}

// awaitState waits until the member's State satisfies ok.
func awaitState(t *testing.T, m *testMember, limit time.Duration, what string, ok func(*state.State) bool) *state.State {
	t.Helper()
	deadline := time.After(limit)
	for {
		changed := m.Changed()
		if s := m.State(); ok(s) {
			return s
		}
		select {
		case <-changed:
		case <-time.After(50 * time.Millisecond): // Leadership can change without a new State.
		case <-deadline:
			t.Fatalf("%s: not %s after %v: %+v", m.node.ID, what, limit, m.State())
		}
	}
}

func awaitLeader(t *testing.T, limit time.Duration, ms ...*testMember) *testMember {
	t.Helper()
	for deadline := time.Now().Add(limit); ; time.Sleep(time.Millisecond) { // polls in virtual time
		for _, m := range ms {
			if m.IsLeader() {
				return m
			}
		}
		if time.Now().After(deadline) {
			t.Fatalf("no leader among %d after %v", len(ms), limit)
		}
	}
}

// startCluster starts and admits n nodes, and makes the given number of them voters, starting with the first.
func (f *testNetwork) startCluster(n, voters int) []*testMember {
	f.t.Helper()
	var ms []*testMember
	for i := 1; i <= n; i++ {
		ms = append(ms, f.start(i))
	}
	first := awaitLeader(f.t, 5*time.Second, ms[0])
	var nodes []topology.Node
	for _, m := range ms {
		nodes = append(nodes, m.node)
	}
	if err := first.Propose(first.ctx, state.Admit(nodes...)); err != nil {
		f.t.Fatal(err)
	}
	for _, m := range ms[1:voters] {
		f.addVoter(first, m)
	}
	for _, m := range ms {
		awaitState(f.t, m, 5*time.Second, fmt.Sprintf("%d nodes and %d voters", n, voters), func(s *state.State) bool {
			return len(s.Roster) == n && len(s.Voters) == voters
		})
	}
	return ms
}

func (f *testNetwork) addVoter(leader, m *testMember) {
	f.t.Helper()
	awaitState(f.t, m, 5*time.Second, "watching", func(s *state.State) bool { return s.IsVoter(leader.node.ID) })
	if _, err := leader.AddVoters(leader.ctx, []topology.NodeID{m.node.ID}, leader.State().ConfigIndex); err != nil {
		f.t.Fatal(err)
	}
	awaitState(f.t, leader, 5*time.Second, "with another voter", func(s *state.State) bool { return s.IsVoter(m.node.ID) })
}

func TestSingleNodeCluster(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		start := time.Now()
		m := net.start(1)
		awaitLeader(t, 2*time.Second, m)
		t.Logf("leads after %v", time.Since(start))
		s := m.State()
		if s.LogID == 0 || s.Leader != "n1" || s.Elections != 1 || !slices.Equal(s.Voters, []topology.NodeID{"n1"}) || len(s.Recent) != 1 {
			t.Errorf("state %+v, want log, leader, one election, one voter", s)
		}
		if err := m.Propose(m.ctx, state.Admit(testNode(1, "tap"))); err != nil {
			t.Fatal(err)
		}
		if s := m.State(); s.Epoch != 1 || len(s.Roster) != 1 {
			t.Errorf("state %+v, want one node in epoch 1", s)
		}
		if ok, age := m.Quorum(), m.Age(); !ok || age != 0 {
			t.Errorf("quorum %v, %v, want true, 0", ok, age)
		}
	})
}

func TestEveryNodeHasTheSameStateAndMayPropose(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(10, 3)
		for i, m := range ms {
			if err := m.Propose(m.ctx, state.Create(topology.Pipeline{Name: fmt.Sprintf("p%d", i)})); err != nil {
				t.Fatalf("%s: %v", m.node.ID, err)
			}
		}
		if err := ms[9].Propose(ms[9].ctx, state.Fail("none", "", 1)); !matchesRejection(err, "the cluster has none of that name") {
			t.Errorf("refused at the leader: %v", err)
		}
		time.Sleep(time.Second) // Let the last entry reach all nodes.
		want := ms[0].State()
		if len(want.Pipelines) != 10 || len(want.Roster) != 10 || want.Epoch != 11 {
			t.Errorf("%d pipelines, %d nodes, epoch %d, want 10, 10, 11", len(want.Pipelines), len(want.Roster), want.Epoch)
		}
		for _, m := range ms {
			got := *m.State()
			got.Recent = want.Recent
			if d := cmp.Diff(want, &got); d != "" {
				t.Errorf("%s differs (-leader +it):\n%s", m.node.ID, d)
			}
			if ok, age := m.Quorum(), m.Age(); !ok || age > 2*time.Second {
				t.Errorf("%s: quorum %v, age %v", m.node.ID, ok, age)
			}
		}
	})
}

// After a kill -9 of the leader, a new leader must commit within 1 s, as the median of ten runs.
func TestNewLeaderCommitsWithinASecondOfAKill(t *testing.T) {
	const kills = 10
	var took []time.Duration
	for range kills {
		withTestNetwork(t, func(t *testing.T, net *testNetwork) {
			ms := net.startCluster(5, 3)
			time.Sleep(time.Second) // Let every voter receive the latest configuration.
			old := awaitLeader(t, time.Second, ms...)
			term := old.State().Term
			killed := time.Now()
			net.kill(old)
			s := awaitState(t, ms[4], 5*time.Second, "under a new leader", func(s *state.State) bool { return s.Term > term })
			if s.Leader == old.node.ID {
				t.Errorf("the dead node leads")
			}
			if last := s.Recent[len(s.Recent)-1]; last.Term != s.Term || last.Leader != s.Leader {
				t.Errorf("last election %+v, want that of term %d", last, s.Term)
			}
			took = append(took, time.UnixMilli(s.Recent[len(s.Recent)-1].CommittedMS).Sub(killed))
		})
	}
	slices.Sort(took)
	t.Logf("a watcher sees the new leader's entry after %v", took)
	if took[kills/2] > time.Second {
		t.Errorf("median %v, want at most 1 s", took[kills/2])
	}
}

// A node is suspended by SIGSTOP while it forwards a pause command. Its client asks another node to pause the pipeline,
// and later to resume it. Then the first node continues, and its stale command arrives. It must be rejected.
func TestCallOfAThawedNode(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 3)
		leader, frozen := ms[0], ms[3]
		if err := leader.Propose(leader.ctx, state.Create(tapAndSink)); err != nil {
			t.Fatal(err)
		}
		for _, m := range ms {
			awaitState(t, m, time.Second, "the pipeline", func(s *state.State) bool { return len(s.Pipelines) == 1 })
		}
		stream, err := frozen.Open(frozen.ctx, leader.node.ID, "", StreamPropose)
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Close()
		net.blockDirection(frozen, leader, true)
		b, err := json.Marshal(state.Pause("p", "", true, frozen.State().Index))
		if err == nil {
			err = wire.WriteFrame(stream, proposeRequest{b})
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, on := range []bool{true, false} {
			if err := ms[1].Propose(ms[1].ctx, state.Pause("p", "", on, ms[1].State().Index)); err != nil {
				t.Fatal(err)
			}
			awaitState(t, ms[1], time.Second, "told", func(s *state.State) bool { return s.Pipelines[0].Paused == on })
		}
		net.blockDirection(frozen, leader, false)
		var v proposeResponse
		if err := wire.ReadFrame(stream, wire.MaxFrameBytes, &v); err != nil {
			t.Fatal(err)
		}
		if p := leader.State().Pipelines[0]; p.Paused || !strings.Contains(v.Refused, "meanwhile") {
			t.Errorf("the late pause: %+v, paused %v", v, p.Paused)
		}
	})
}

func TestObserverSwitchesToReachableVoter(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 3)
		w := ms[3]
		if w.currentVoter() != nil {
			t.Fatal("a node without a vote runs raft")
		}
		joined := w.State().Index
		// Each voter in turn is the only one that the observer can reach.
		for i := range 3 {
			for j := range 3 {
				net.blockDirection(ms[j], w, j != i)
				net.blockDirection(w, ms[j], j != i)
			}
			start := time.Now()
			name := fmt.Sprintf("p%d", i)
			if err := ms[0].Propose(ms[0].ctx, state.Create(topology.Pipeline{Name: name})); err != nil {
				t.Fatal(err)
			}
			awaitState(t, w, 5*time.Second, "with "+name, func(s *state.State) bool { _, ok := s.Pipeline(name); return ok })
			t.Logf("with one voter left to watch: after %v", time.Since(start))
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.history.baseIndex > joined {
			t.Errorf("the watcher's history starts after entry %d: it got a whole state again", w.history.baseIndex)
		}
	})
}

// The voter that was watched last comes after the other voters. It still comes before the non-voters, because these
// learn of a new leader later.
func TestWatchCandidatesOrder(t *testing.T) {
	c := &Consensus{id: "n4", seeds: []string{testNode(1).Addr, "10.0.0.9:7411"}}
	s := &state.State{
		LogID: 1, Roster: []topology.Node{testNode(1), testNode(2), testNode(3), testNode(5)},
		Servers: []state.Server{"n1/a", "n2/b", "n3/c"}, Voters: []topology.NodeID{"n1", "n2", "n3"},
	}
	for _, last := range []watchTarget{{addr: testNode(1).Addr}, {id: "n1"}} {
		for range 20 { // the voters are shuffled
			if got := c.watchCandidates(s, last); !slices.Equal(got[2:], []watchTarget{{id: "n1"}, {id: "n5"}, {addr: "10.0.0.9:7411"}}) {
				t.Fatalf("after %v: %v, want n1, n5 and the seed at the end", last, got)
			}
		}
	}
}

// Without pre-vote, a voter that receives no messages would keep raising the term.
func TestOneWayPartitionDoesNotRaiseTerm(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 3)
		old := awaitLeader(t, time.Second, ms...)
		i := slices.Index(ms, old)
		deaf := ms[(i+1)%3]
		term := old.State().Term
		net.blockDirection(old, deaf, true)
		time.Sleep(6 * time.Second) // many election timeouts
		if got := old.currentVoter().Term(); got != term || !old.IsLeader() {
			t.Errorf("term %d, leads %v; want term %d and the same leader", got, old.IsLeader(), term)
		}
		net.blockDirection(old, deaf, false)
		if err := old.Propose(old.ctx, state.Create(topology.Pipeline{Name: "after"})); err != nil {
			t.Fatal(err)
		}
		awaitState(t, deaf, 3*time.Second, "caught up", func(s *state.State) bool { _, ok := s.Pipeline("after"); return ok })
		if got := old.currentVoter().Term(); got != term {
			t.Errorf("term %d after the cut is mended, want %d", got, term)
		}
	})
}

func TestVoterIsRemovedAndAddedAgain(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 3)
		lead, m := ms[0], ms[2]
		stale := lead.State().ConfigIndex - 1
		if err := lead.RemoveVoter(lead.ctx, m.node.ID, stale); err == nil {
			t.Error("a decision on an old configuration was carried out")
		}
		first := m.currentVoter().ID()
		if err := lead.RemoveVoter(lead.ctx, m.node.ID, lead.State().ConfigIndex); err != nil {
			t.Fatal(err)
		}
		awaitState(t, m, 5*time.Second, "without a vote", func(s *state.State) bool { return !s.IsVoter(m.node.ID) && m.currentVoter() == nil })
		if err := lead.Propose(lead.ctx, state.Create(topology.Pipeline{Name: "p"})); err != nil {
			t.Fatal(err)
		}
		awaitState(t, m, 3*time.Second, "watching", func(s *state.State) bool { _, ok := s.Pipeline("p"); return ok })
		net.addVoter(lead, m)
		if id := m.currentVoter().ID(); id == first {
			t.Errorf("the lost store's id %s votes again", id)
		}

		if err := lead.TransferLeadership(lead.ctx, m.node.ID); err != nil {
			t.Fatal(err)
		}
		awaitLeader(t, 2*time.Second, m)
		if _, err := lead.AddVoters(lead.ctx, []topology.NodeID{ms[3].node.ID}, lead.State().ConfigIndex); !errors.Is(err, ErrNotLeader) {
			t.Errorf("add voter at the former leader: %v, want %v", err, ErrNotLeader)
		}
	})
}

// A voter that is removed during a network partition finds out afterwards, by watching another node.
func TestVoterRemovedWhilePartitioned(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 3)
		lead, m := ms[0], ms[2]
		net.isolate(m, true)
		time.Sleep(2 * time.Second) // Let its RPCs time out.
		if err := lead.RemoveVoter(lead.ctx, m.node.ID, lead.State().ConfigIndex); err != nil {
			t.Fatal(err)
		}
		term := lead.State().Term
		time.Sleep(5 * time.Second) // Nothing may reach it during this time.
		if m.currentVoter() == nil || m.Quorum() {
			t.Error("an isolated voter knows what it cannot know")
		}
		net.isolate(m, false)
		awaitState(t, m, 5*time.Second, "without a vote", func(s *state.State) bool { return m.currentVoter() == nil && !s.IsVoter(m.node.ID) && m.Quorum() })
		if got := lead.currentVoter().Term(); got != term {
			t.Errorf("its return raised the term from %d to %d", term, got)
		}
	})
}

func TestProbe(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 1)
		ctx, cancel := context.WithTimeout(ms[0].ctx, time.Second)
		defer cancel()
		if err := ms[0].Probe(ctx, ms[1].node.ID); err != nil {
			t.Errorf("probe of a living node: %v", err)
		}
		net.blockDirection(ms[2], ms[0], true)
		if err := ms[0].Probe(ctx, ms[2].node.ID); err == nil {
			t.Error("probe of a node that cannot answer: no error")
		}
	})
}

func TestNoQuorum(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(5, 3)
		net.kill(ms[0])
		net.kill(ms[1])
		time.Sleep(quorumTimeout + 2*time.Second) // Let the last contact with a leader expire.
		for _, m := range ms[2:] {
			if ok, age := m.Quorum(), m.Age(); ok || age < quorumTimeout {
				t.Errorf("%s: quorum %v, age %v; want none", m.node.ID, ok, age)
			}
			start := time.Now()
			err := m.Propose(m.ctx, state.Evict(false, "n1"))
			if took := time.Since(start); !errors.Is(err, ErrNoLeader) || took > proposeTimeout+2*proposeCallTimeout {
				t.Errorf("%s: propose: %v after %v, want %v", m.node.ID, err, took, ErrNoLeader)
			}
		}
		if m := ms[4]; m.State().Epoch != 1 || m.currentVoter() != nil {
			t.Errorf("the watcher changed: %+v", m.State())
		}
	})
}

func TestLateVoterReceivesSnapshot(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		lead := awaitLeader(t, 5*time.Second, net.start(1))
		for boot := range uint64(entriesForSnapshot) {
			n := testNode(1)
			n.Boot = boot
			if err := lead.Propose(lead.ctx, state.Admit(n)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * time.Minute)
		net.addStores(2)
		late := net.start(2)
		net.addVoter(lead, late)
		time.Sleep(time.Second)
		snapshot, err := late.store.LoadSnapshot(nil)
		if got, want := late.currentVoter().AppliedIndex(), lead.currentVoter().AppliedIndex(); snapshot == nil || got != want {
			t.Errorf("the late voter has applied %d of %d, and has a snapshot: %t (%v)", got, want, snapshot != nil, err)
		}
		if d := cmp.Diff(lead.State().Roster, late.State().Roster); d != "" {
			t.Errorf("late voter differs: %s", d)
		}
	})
}

func TestEntryFromNewerReleaseStopsNode(t *testing.T) {
	for _, command := range []string{`{"version":1,"kind":"shuffle"}`, `{"version":2,"kind":"admit"}`, `what`} {
		withTestNetwork(t, func(t *testing.T, net *testNetwork) {
			ms := net.startCluster(3, 2)
			if err := ms[0].proposeForPeer([]byte(command)); err == nil {
				t.Errorf("%s is taken from a peer", command)
			}
			before := ms[2].State().Index
			_ = ms[0].currentVoter().Apply([]byte(command)) // Run returns the error.
			time.Sleep(time.Second)
			if err := ms[0].stop(); !errors.Is(err, state.ErrCannotApply) {
				t.Errorf("run after %s: %v, want %v", command, err, state.ErrCannotApply)
			}
			if err := ms[1].stop(); err != nil && !errors.Is(err, state.ErrCannotApply) { // The leader may have notified it of the commit.
				t.Errorf("the other voter: %v", err)
			}
			net.mu.Lock()
			delete(net.members, ms[0].node.ID) // These nodes have stopped, as expected.
			delete(net.members, ms[1].node.ID)
			net.mu.Unlock()
			if s := ms[2].State(); s.Index != before {
				t.Errorf("a watcher went on to %+v", s)
			}
			if err := ms[2].stop(); err != nil {
				t.Error(err)
			}
			f := &watchFrame{LogID: ms[2].State().LogID, Entries: []*state.Entry{{Index: before + 1, Command: []byte(command)}}}
			if err := ms[2].applyFrame(f, time.Now()); !errors.Is(err, state.ErrCannotApply) {
				t.Errorf("watched %s: %v, want %v", command, err, state.ErrCannotApply)
			}
			if err := <-ms[2].fatalErr; !errors.Is(err, state.ErrCannotApply) {
				t.Errorf("lost: %v", err)
			}
		})
	}
}

func TestObserverIgnoresOtherCluster(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		a := awaitLeader(t, 5*time.Second, net.start(1))
		b := net.start(2)
		awaitState(t, b, 5*time.Second, "watching", func(s *state.State) bool { return s.LogID != 0 })
		log := b.State().LogID
		if err := a.stop(); err != nil {
			t.Fatal(err)
		}
		awaitLeader(t, 5*time.Second, net.start(1)) // a different cluster at the same address
		time.Sleep(10 * time.Second)
		if got := b.State().LogID; got != log {
			t.Errorf("log %x became %x", log, got)
		}
	})
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	good := Config{ID: "n1", Net: &testMember{}, Bootstrap: true}
	if _, err := New(good); err != nil {
		t.Fatal(err)
	}
	for want, edit := range map[string]func(*Config){
		"ID is missing":   func(c *Config) { c.ID = "" },
		"Net is missing":  func(c *Config) { c.Net = nil },
		"either":          func(c *Config) { c.Bootstrap = false },
		"Bootstrap or Se": func(c *Config) { c.Seeds = []string{"a:1"} },
	} {
		c := good
		edit(&c)
		if _, err := New(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("New: %v, want %q", err, want)
		}
	}
}

// A rejected command is a log entry too, but must not make ProposeUntil retry immediately.
func TestProposeUntilBacksOffAfterRejection(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		leader := net.startCluster(1, 1)[0]
		ctx, cancel := context.WithTimeout(leader.ctx, 10*time.Second)
		defer cancel()
		most := leader.State().Index + 20
		if leader.ProposeUntil(ctx, state.Reset("none", state.Claim{}, 1), func(s *state.State) bool { return s.Index > most }) == nil {
			t.Error("more than 20 proposals in 10 s")
		}
	})
}
