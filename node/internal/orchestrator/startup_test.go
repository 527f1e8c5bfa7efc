package orchestrator

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/tier"
	"weir/topology"
)

const (
	// gossipDeathDelay is how long gossip takes to declare a killed node dead. In practice that is 2.4 to 3.9 s.
	gossipDeathDelay = 3 * time.Second
	// maxCommitDelay is how soon after a kill a command must be committed. An election takes up to 0.6 s to start and
	// as long again to finish, and two in a row may end in a split vote. Observed: typically 1.1 s, 1.7 s in one test
	// run of five, and 2.0 s in one of twenty.
	maxCommitDelay = 3 * time.Second
	// maxQuorumLosses is how many kills may cost the majority: those between the first promotion and the second, which
	// are a few pipeWriteDelays apart.
	maxQuorumLosses = 2
	// maxStaleQuorum is how long after the last commit a node may still report a quorum.
	maxStaleQuorum = 5 * time.Second
	// maxRepairDelay is how soon after a kill there must be three live voters again. It allows for gossip, a probe and
	// a few rounds.
	maxRepairDelay = 10 * time.Second
)

// startPipeline starts the nodes of a four-role pipeline as `weir up` does: the tap's node bootstraps the cluster, and
// the others join one by one.
func startPipeline(t *testing.T, b *fakeCluster, w *pipeNetwork) []*testNode {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{
		{Name: "a", Kind: topology.KindEach}, {Name: "b", Kind: topology.KindEach},
		{Name: "out", Kind: topology.KindSink}, {Name: "in", Kind: topology.KindTap}}}
	first := w.start(t, b, 1, "in")
	w.group.Go(func() { first.log.Propose(first.ctx, state.Create(p)) })
	nodes := []*testNode{first}
	for i, roles := range [][]string{{"a"}, {"b"}, {"out"}, nil} {
		time.Sleep(73 * time.Millisecond)
		nodes = append(nodes, w.start(t, b, i+2, roles...))
	}
	return nodes
}

// newestState returns the newest State on any of the nodes.
func newestState(nodes []*testNode) *state.State {
	return slices.MaxFunc(nodes, func(a, b *testNode) int { return int(a.log.State().Index) - int(b.log.State().Index) }).log.State()
}

func (b *fakeCluster) markDead(w *testNode) { b.setMembers(w.asMember(gossip.StateDead)) }

// If any node dies at any moment of the startup, the others either continue within maxCommitDelay and replace it, or
// report that they have no quorum.
func TestAnyNodeMayDieWhileTheClusterStarts(t *testing.T) {
	tier.In(t, tier.E2E)
	var moments []time.Duration
	for at := 100 * time.Millisecond; at <= 4*time.Second; at += 100 * time.Millisecond {
		moments = append(moments, at)
	}
	for at := 1505 * time.Millisecond; at < 1800*time.Millisecond; at += 21 * time.Millisecond {
		moments = append(moments, at) // the period in which the voters change
	}
	lost := make([]int, 5) // for each node, how often its death cost the majority
	var slowest time.Duration
	for victim := range lost {
		for _, at := range moments {
			t.Run(fmt.Sprintf("n%02d at %v", victim+1, at), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					took, ok := killAtStart(t, victim, at)
					if slowest = max(slowest, took); !ok {
						lost[victim]++
					}
				})
			})
		}
	}
	t.Logf("slowest commit after %v; %d moments; of these the death of a node took the majority %d times", slowest, len(moments), lost)
	if n := lost[1] + lost[2] + lost[3] + lost[4]; n > maxQuorumLosses {
		t.Errorf("%d deaths of nodes that did not start the cluster took the majority, at most %d are bad luck", n, maxQuorumLosses)
	}
}

// killAtStart kills a node during the startup. It returns how long the others took to commit, and whether they still
// had a majority.
func killAtStart(t *testing.T, victim int, at time.Duration) (took time.Duration, ok bool) {
	w, b := newPipeNetwork(), new(fakeCluster)
	defer w.stop()
	start := time.Now()
	nodes := startPipeline(t, b, w)
	time.Sleep(at - time.Since(start))
	dead := nodes[victim]
	voters := newestState(nodes).Voters
	dead.kill()
	killed := time.Now()
	nodes = slices.Delete(nodes, victim, victim+1)
	living := len(voters)
	if slices.Contains(voters, dead.node.ID) {
		living--
	}
	time.AfterFunc(gossipDeathDelay, func() { b.markDead(dead) })
	if 2*living <= len(voters) {
		time.Sleep(maxStaleQuorum)
		for _, n := range nodes {
			if err := n.log.Propose(n.ctx, state.Create(topology.Pipeline{Name: string(n.node.ID)})); (err == nil) != n.log.Quorum() {
				t.Errorf("%s says quorum %v, and a command ends with %v; %d of the voters %v live", n.node.ID, n.log.Quorum(), err, living, voters)
			}
		}
		return 0, false
	}
	asker := nodes[len(nodes)-1]
	ctx, cancel := context.WithTimeout(asker.ctx, maxCommitDelay)
	defer cancel()
	err := asker.log.Propose(ctx, state.Create(topology.Pipeline{Name: "after"}))
	if took = time.Since(killed); err != nil || took > maxCommitDelay {
		t.Fatalf("killed among the voters %v: a command took %v: %v; then %+v", voters, took, err, newestState(nodes))
	}
	for s := newestState(nodes); s.IsVoter(dead.node.ID) || len(s.Voters) != 3 || len(s.Roster) != len(nodes); s = newestState(nodes) {
		if time.Since(killed) > maxRepairDelay {
			t.Fatalf("killed among the voters %v, not replaced after %v: %+v", voters, maxRepairDelay, s)
		}
		time.Sleep(50 * time.Millisecond)
	}
	return took, true
}
