package orchestrator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/topology"
)

// fakeCluster implements all dependencies of a single orchestrator, without a network. Commands take effect
// immediately.
type fakeCluster struct {
	mu             sync.Mutex
	state          state.State
	members        []gossip.Member
	isLeader       bool
	elected        chan struct{} // signaled when this node becomes the leader
	membersChanged chan struct{} // signaled when members changes
	responsive     map[topology.NodeID]bool
	lost           topology.NodeID // the voter that has lost its raft state
	actions        []string        // what the orchestrator has done
}

func (b *fakeCluster) recordAction(format string, args ...any) {
	b.actions = append(b.actions, fmt.Sprintf(format, args...))
}

func (b *fakeCluster) AllHave(gossip.Capability) bool { return true }

func (b *fakeCluster) Members() []gossip.Member {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.members)
}

func (b *fakeCluster) State() *state.State {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.state
	return &s
}

// Changed signals only a new leader, since a running leader reconciles on every tick anyway.
func (b *fakeCluster) Changed() <-chan struct{} { return b.elected }

func (b *fakeCluster) IsLeader() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.isLeader
}

func (b *fakeCluster) Propose(_ context.Context, c state.Command) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch c.Kind {
	case state.GiveUp("", 0).Kind:
		b.recordAction("give up %s", nodeIDs(c.Nodes))
		return nil
	case state.Fail("", "", 0).Kind:
		b.recordAction("fail %s", c.Name)
		return nil
	}
	b.state.Roster = append(slices.Clone(b.state.Roster), c.Nodes...)
	for _, id := range c.IDs {
		b.state.Roster = slices.DeleteFunc(b.state.Roster, func(n topology.Node) bool { return n.ID == id })
	}
	slices.SortFunc(b.state.Roster, func(a, b topology.Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	b.state.Epoch++
	switch {
	case len(c.Nodes) > 0:
		b.recordAction("admit %s", nodeIDs(c.Nodes))
	case c.Left:
		b.recordAction("left %s", c.IDs)
	default:
		b.recordAction("dead %s", c.IDs)
	}
	return nil
}

func (b *fakeCluster) Probe(ctx context.Context, id topology.NodeID) error {
	b.mu.Lock()
	ok := b.responsive[id]
	b.mu.Unlock()
	if ok {
		return nil
	}
	<-ctx.Done()
	return ctx.Err()
}

func (b *fakeCluster) AddVoters(_ context.Context, nodes []topology.NodeID, _ uint64) (topology.NodeID, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range nodes {
		if strings.HasPrefix(string(id), "bad") {
			b.recordAction("cannot add %s", id)
			return id, errors.New("it does not stand")
		}
	}
	b.state.Voters = slices.Concat(b.state.Voters, nodes)
	b.recordAction("add %s", nodes)
	return "", nil
}

func (b *fakeCluster) RemoveVoter(_ context.Context, id topology.NodeID, _ uint64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.state.Voters = slices.DeleteFunc(slices.Clone(b.state.Voters), func(v topology.NodeID) bool { return v == id })
	b.recordAction("remove %s", id)
	return nil
}

// Answered reports that all live members respond, and that the voter in the lost field has lost its raft state.
func (b *fakeCluster) Answered(id topology.NodeID) (at time.Time, lost bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if slices.ContainsFunc(b.members, func(m gossip.Member) bool { return m.ID == id && m.State == gossip.StateAlive }) {
		at = time.Now()
	}
	return at, b.lost == id
}

func (b *fakeCluster) TransferLeadership(_ context.Context, to topology.NodeID) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.recordAction("transfer %s", to)
	b.isLeader = false
	return nil
}

func (b *fakeCluster) setMembers(ms ...gossip.Member) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range ms {
		b.members = append(slices.DeleteFunc(b.members, func(o gossip.Member) bool { return o.ID == m.ID }), m)
	}
	wait.Notify(b.membersChanged)
}

// setLeader sets whether this node is the leader.
func (b *fakeCluster) setLeader(yes bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isLeader = yes
	wait.Notify(b.elected)
}

// setResponsive sets whether a node responds to probes.
func (b *fakeCluster) setResponsive(id topology.NodeID, yes bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.responsive[id] = yes
}

// expect checks the actions that the orchestrator has taken since the last call.
func (b *fakeCluster) expect(t *testing.T, want ...string) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Equal(b.actions, want) {
		t.Errorf("the orchestrator did %q, want %q", b.actions, want)
	}
	b.actions = nil
}

func liveMember(id string, roles ...string) gossip.Member {
	return gossip.Member{ID: topology.NodeID(id), Boot: 1, Addr: id + ":1", LogID: 7, Roles: roles, State: gossip.StateAlive}
}

func withState(m gossip.Member, s gossip.State) gossip.Member {
	m.State = s
	return m
}

// withFakeCluster runs the orchestrator of node "a" in virtual time.
func withFakeCluster(t *testing.T, f func(t *testing.T, b *fakeCluster)) { withFakeGroup(t, 0, f) }

// withFakeGroup is like withFakeCluster, but sets Config.Together.
func withFakeGroup(t *testing.T, together int, f func(t *testing.T, b *fakeCluster)) {
	synctest.Test(t, func(t *testing.T) {
		b := &fakeCluster{isLeader: true, membersChanged: make(chan struct{}, 1), elected: make(chan struct{}, 1), responsive: make(map[topology.NodeID]bool)}
		b.state.LogID, b.state.Voters = 7, []topology.NodeID{"a"}
		o := New(Config{
			Self: "a", Members: b, Reports: healthyReports, ClusterLog: b, Electorate: b, Log: slog.New(slog.DiscardHandler),
			Together: together, MembersChanged: func() <-chan struct{} { return b.membersChanged },
		})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- o.Run(ctx) }()
		f(t, b)
		cancel()
		if err := <-done; err != nil {
			t.Errorf("run: %v", err)
		}
	})
}

func TestRosterFollowsMembers(t *testing.T) {
	withFakeCluster(t, func(t *testing.T, b *fakeCluster) {
		stranger := liveMember("x")
		stranger.LogID = 8
		b.setMembers(liveMember("a"), liveMember("b"), stranger)
		time.Sleep(300 * time.Millisecond)
		b.expect(t, "admit [a]") // only itself, since the other node has been seen just once
		time.Sleep(300 * time.Millisecond)
		b.expect(t, "admit [b]")

		b.setLeader(false)
		b.setMembers(liveMember("c"))
		time.Sleep(5 * time.Second)
		b.expect(t) // Another node is the leader.
		b.setLeader(true)
		time.Sleep(600 * time.Millisecond)
		b.expect(t, "admit [c]")

		b.setMembers(withState(liveMember("b"), gossip.StateLeft))
		time.Sleep(300 * time.Millisecond)
		b.expect(t, "left [b]")

		b.setResponsive("c", true)
		b.setMembers(withState(liveMember("c"), gossip.StateDead))
		time.Sleep(20 * time.Second)
		b.expect(t) // It responds to the probe.
		b.setResponsive("c", false)
		time.Sleep(probeValidity + 2*ProbeWait)
		b.expect(t, "dead [c]")

		again := liveMember("c")
		again.Boot, again.Addr = 2, "c:2"
		b.setMembers(again)
		time.Sleep(time.Second)
		b.expect(t, "admit [c]")
	})
}

func TestEvictedNodeMustRespondToReturn(t *testing.T) {
	withFakeCluster(t, func(t *testing.T, b *fakeCluster) {
		for _, state := range []gossip.State{gossip.StateAlive, gossip.StateDead, gossip.StateAlive} {
			b.setMembers(liveMember("a"), withState(liveMember("b"), state))
			time.Sleep(10 * time.Second)
		}
		b.expect(t, "admit [a]", "admit [b]", "dead [b]")
		b.setResponsive("b", true)
		time.Sleep(2 * readmissionProbeInterval) // virtual time
		b.expect(t, "admit [b]")
	})
}

func TestVotersChangeOnceMembershipIsStable(t *testing.T) {
	withFakeCluster(t, func(t *testing.T, b *fakeCluster) {
		p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "tap", Kind: topology.KindTap}}}}
		b.mu.Lock()
		b.state.Pipelines = []state.Pipeline{p}
		b.mu.Unlock()
		b.setMembers(liveMember("a", "tap"))
		for _, id := range []string{"bad", "b", "c", "d"} {
			time.Sleep(400 * time.Millisecond)
			b.setMembers(liveMember(id))
		}
		time.Sleep(390 * time.Millisecond) // The last node is admitted in the next round.
		b.mu.Lock()
		for _, did := range b.actions {
			if !strings.HasPrefix(did, "admit") {
				t.Errorf("%s before the nodes have settled", did)
			}
		}
		b.actions = nil
		b.mu.Unlock()
		time.Sleep(4 * time.Second)
		b.expect(t, "admit [d]", "cannot add bad", "add [b c]", "transfer b")
	})
	withFakeCluster(t, func(t *testing.T, b *fakeCluster) {
		b.setMembers(liveMember("a"), liveMember("bad"), liveMember("good"), liveMember("ok"))
		time.Sleep(4 * time.Second)
		b.expect(t, "admit [a]", "admit [bad good ok]", "cannot add bad", "add [good ok]")
	})
}

func TestEvictionWaitsForGossip(t *testing.T) {
	s := &state.State{Roster: []topology.Node{{ID: "a", Boot: 1}, {ID: "b", Boot: 2}, {ID: "c", Boot: 1}}}
	members := map[topology.NodeID]memberInfo{
		"b": {topology.Node{ID: "b", Boot: 1}, gossip.StateLeft, time.Time{}}, // its previous incarnation
	}
	s.Pipelines = []state.Pipeline{{Shards: []state.Shard{{Owner: state.Replica{Node: "c"}, Backup: state.Replica{Node: "a"}}}}}
	for led, want := range map[time.Duration]string{restartGrace: "[]", unseenNodeGrace: "[c]", time.Minute: "[b c]"} {
		left, lost := nodesToEvict(s, members, "a", led)
		if got := fmt.Sprint(lost); got != want || len(left) > 0 {
			t.Errorf("after %v: lost %s, left %s, want %s and none", led, got, left, want)
		}
	}
}

func awaitState(t *testing.T, n *testNode, limit time.Duration, what string, ok func(*state.State) bool) *state.State {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	for s := n.log.State(); ; {
		if ok(s) {
			return s
		}
		next, err := n.log.Wait(ctx, s.Index)
		if err != nil {
			t.Fatalf("%s: not %s after %v: %+v", n.node.ID, what, limit, s)
		}
		s = next
	}
}

// Under `weir up`, the tap's node bootstraps the cluster, and stops being a voter once there are three better
// candidates. A dead voter is replaced.
func TestTapAndDeadVotersAreReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPipeNetwork()
		w.together = 8
		b := new(fakeCluster)
		p := topology.Pipeline{Name: "p", Roles: []topology.Role{
			{Name: "fb", Kind: topology.KindEach}, {Name: "sink", Kind: topology.KindSink}, {Name: "tap", Kind: topology.KindTap}}}
		nodes := []*testNode{w.start(t, b, 1, "tap")}
		for i, role := range []string{"fb", "fb", "sink", "", "", "", ""} {
			if role == "" {
				nodes = append(nodes, w.start(t, b, i+2))
			} else {
				nodes = append(nodes, w.start(t, b, i+2, role))
			}
		}
		tap := nodes[0]
		if err := tap.log.Propose(tap.ctx, state.Create(p)); err != nil {
			t.Fatal(err)
		}
		better := []topology.NodeID{"n02", "n03", "n05"}
		s := awaitState(t, tap, 20*time.Second, "without a vote", func(s *state.State) bool { return slices.Equal(s.Voters, better) })
		awaitState(t, tap, 5*time.Second, "led by another", func(s *state.State) bool { return slices.Contains(better, s.Leader) })
		if len(s.Roster) != len(nodes) {
			t.Errorf("%d nodes in the roster, want %d", len(s.Roster), len(nodes))
		}

		i := slices.IndexFunc(nodes, func(n *testNode) bool { return n.node.ID == tap.log.State().Leader })
		dead := nodes[i]
		term, killed := tap.log.State().Term, time.Now()
		dead.kill()
		awaitState(t, tap, 5*time.Second, "under a new leader", func(s *state.State) bool { return s.Term > term })
		if took := time.Since(killed); took > 2*time.Second {
			t.Errorf("the tap sees a new leader after %v", took)
		}
		b.setMembers(gossip.Member{ID: dead.node.ID, Boot: 1, Addr: dead.node.Addr, Roles: dead.node.Roles, State: gossip.StateDead})
		s = awaitState(t, tap, 15*time.Second, "with three living voters", func(s *state.State) bool {
			_, there := s.Node(dead.node.ID)
			return !there && len(s.Voters) == 3 && !s.IsVoter(dead.node.ID)
		})
		t.Logf("voters %v after %v", s.Voters, time.Since(killed))
		w.stop()
	})
}

// When a cluster restarts, its voters come back one by one. The first leader must not remove a voter that it has not
// heard from yet.
func TestRestartingVotersAreNotRemoved(t *testing.T) {
	withFakeCluster(t, func(t *testing.T, b *fakeCluster) {
		b.state.Voters = []topology.NodeID{"a", "x", "y"}
		for _, id := range b.state.Voters {
			b.state.Roster = append(b.state.Roster, topology.Node{ID: id, Boot: 1, Addr: string(id) + ":1"})
		}
		b.setMembers(liveMember("a"), liveMember("b"), liveMember("c"), liveMember("x"))
		time.Sleep(restartGrace - time.Second)
		b.expect(t, "admit [b c]")
		time.Sleep(2 * time.Second)
		b.expect(t, "add [b]", "remove y")
		time.Sleep(unseenNodeGrace)
		b.expect(t, "dead [y]")
	})
}

// The first node responds before the last one is probed. With -race, this detects results that are read without the
// lock.
func TestConcurrentProbes(t *testing.T) {
	b := &fakeCluster{responsive: make(map[topology.NodeID]bool)}
	o := New(Config{ClusterLog: b})
	o.probedAliveAt = make(map[topology.NodeID]time.Time)
	var lost []topology.NodeID
	for i := range 100 {
		id := topology.NodeID(fmt.Sprintf("n%02d", i))
		lost = append(lost, id)
		b.responsive[id] = true
	}
	if dead := o.confirmDead(t.Context(), lost, time.Now()); len(dead) > 0 || len(o.probedAliveAt) != len(lost) {
		t.Errorf("dead %v, %d of %d answered", dead, len(o.probedAliveAt), len(lost))
	}
}
