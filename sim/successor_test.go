package sim

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// withThreeVoters calls f with a cluster whose nodes n1 to n3 are the voters.
func withThreeVoters(t *testing.T, f func(*expectCluster)) {
	withExpectCluster(t, 3, 3, func(fl *expectCluster) {
		for i := range fl.size {
			fl.startNth(i + 1)
		}
		fl.waitForOneCluster()
		f(fl)
	})
}

// startNamesake starts a node that has the ID of node i, but the address of node number addr. The harness tracks it
// under that second number. dir is its data directory, or empty for none.
func (f *expectCluster) startNamesake(i, addr int, dir string) *testNode {
	f.startNth(addr, func(cfg *node.Config) {
		cfg.ID = topology.NodeID(nthNodeName(i))
		cfg.DataDir = dir
	})
	return f.nodes[nthNodeName(addr)]
}

// waitForExit waits for node i to exit with a node.DuplicateError, and checks its exit code.
func (f *expectCluster) waitForExit(i, code int) {
	f.t.Helper()
	select {
	case err := <-f.nodes[nthNodeName(i)].done:
		delete(f.nodes, nthNodeName(i))
		duplicate, ok := errors.AsType[*node.DuplicateError](err)
		if !ok {
			f.t.Fatalf("the node ends with %v", err)
		}
		got := duplicate.ExitCode()
		if tagged, ok := errors.AsType[*exitcode.Error](err); ok {
			got = tagged.Code
		}
		if got != code {
			f.t.Fatalf("the node ends with %v, want exit code %d", err, code)
		}
	case <-time.After(time.Minute):
		f.t.Fatalf("node %d stays up", i)
	}
}

// waitForVoter waits until observer sees n as alive at its address, and as a voter.
func (f *expectCluster) waitForVoter(n *testNode, observer string) {
	f.t.Helper()
	f.waitFor(observer, "the node is alive and votes", func(st api.Status) bool {
		return st.Quorum && len(n.View().Voters) == 3 && n.View().IsVoter && slices.ContainsFunc(st.Nodes, func(m api.Node) bool {
			return m.ID == string(n.ID()) && m.Addr == n.Addr() && m.State == "alive" && m.Voter
		})
	})
}

// A successor is a node with an empty disk, or none, that takes the name of an earlier node. That works however the
// earlier node was removed.
func TestSuccessorTakesOverName(t *testing.T) {
	tier.Slow(t)
	removals := map[string]func(f *expectCluster, name, other string){
		"left":        func(f *expectCluster, name, _ string) { f.leave(name) },
		"just killed": func(f *expectCluster, name, _ string) { f.kill(name) },
		"evicted": func(f *expectCluster, name, other string) {
			f.kill(name)
			f.waitFor(other, "it is dead", func(st api.Status) bool { return isDead(st, name) })
			if _, err := f.nodes[other].Evict(f.t.Context(), api.Evict{Node: name}); err != nil {
				f.t.Fatal(err)
			}
		},
	}
	for name, remove := range removals {
		for _, moves := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", moves ", moves), func(t *testing.T) {
				withThreeVoters(t, func(f *expectCluster) {
					f.kill("n3") // A restart gives n3 more starts than its successor will have.
					f.startNth(3)
					f.waitForVoter(f.nodes["n3"], "n1")
					remove(f, "n3", "n1")
					at, dir := 3, f.t.TempDir()
					if moves {
						at, dir = 4, ""
					}
					f.waitForVoter(f.startNamesake(3, at, dir), "n1")
					f.kill("n2") // The quorum then depends on the successor's vote.
					time.Sleep(5 * time.Second)
					f.waitFor("n1", "a quorum", func(st api.Status) bool { return st.Quorum })
					f.wantClusters(1)
				})
			})
		}
	}
}

// A second node with the name of a running one is rejected, and the running one is not affected.
func TestDuplicateNameIsRejected(t *testing.T) {
	withThreeVoters(t, func(f *expectCluster) {
		f.startNth(4) // n4 is not among the join addresses.
		f.waitForOneCluster()
		before := f.nodes["n1"].View()
		dir := f.t.TempDir()
		for _, name := range []int{4, 4, 1} {
			f.startNamesake(name, 5, dir)
			f.waitForExit(5, 78)
			if name == 4 && len(f.logs[5].linesContaining("joined")) > 0 {
				f.t.Error("it has spoken under the name")
			}
			dir = ""
		}
		time.Sleep(30 * time.Second)
		f.waitForOneCluster()
		if now := f.nodes["n1"].View(); now.Epoch != before.Epoch || now.Term != before.Term {
			f.t.Errorf("the cluster was %+v, and is %+v", before, now)
		}
	})
}

// A node that was partitioned exits if it was evicted or replaced in the meantime.
func TestEvictedOrReplacedNodeExits(t *testing.T) {
	tier.Slow(t)
	withThreeVoters(t, func(f *expectCluster) {
		cutOff := func() (lift func()) {
			lift = f.net.Impose(fault.Cut{}, fault.Scope{From: []string{"n3"}, Both: true})
			f.waitFor("n1", "it is dead", func(st api.Status) bool { return st.Quorum && isDead(st, "n3") })
			return lift
		}
		lift := cutOff()
		if _, err := f.nodes["n1"].Evict(f.t.Context(), api.Evict{Node: "n3"}); err != nil {
			f.t.Fatal(err)
		}
		lift()
		f.waitForExit(3, 78)
		f.startNth(3)
		f.waitForVoter(f.nodes["n3"], "n1")

		lift = cutOff()
		successor := f.startNamesake(3, 4, f.t.TempDir())
		f.waitForVoter(successor, "n1")
		lift()
		f.waitForExit(3, 78)
		f.waitForVoter(successor, "n1")
		f.leave("n4")
		f.startNth(3)
		f.waitForExit(3, 78)
		if err := os.RemoveAll(filepath.Join(f.dataRoot, "n3")); err != nil {
			f.t.Fatal(err)
		}
		f.startNth(3)
		f.waitForVoter(f.nodes["n3"], "n1")
	})
}

// The cluster evicts ephemeral nodes automatically, so the exit code of such a node asks its supervisor for a restart.
func TestEvictedEphemeralNodeMayRestart(t *testing.T) {
	withThreeVoters(t, func(f *expectCluster) {
		f.startNth(4, func(cfg *node.Config) { cfg.Ephemeral = true })
		f.waitForOneCluster()
		lift := f.net.Impose(fault.Cut{}, fault.Scope{From: []string{"n4"}, Both: true})
		f.waitFor("n1", "it is dead", func(st api.Status) bool { return isDead(st, "n4") })
		if _, err := f.nodes["n1"].Evict(f.t.Context(), api.Evict{Node: "n4"}); err != nil {
			f.t.Fatal(err)
		}
		lift()
		f.waitForExit(4, 75)
	})
}

// The first boot number of a successor is too low if its clock is behind. Its next start succeeds in joining.
func TestSuccessorWithLaggingClock(t *testing.T) {
	withThreeVoters(t, func(f *expectCluster) {
		dir := f.t.TempDir()
		f.startNamesake(3, 4, dir)
		f.waitForExit(4, 78)
		f.wipe(3)
		time.Sleep(time.Second)
		f.startNth(3)
		f.waitForVoter(f.nodes["n3"], "n1")
		f.kill("n3")
		f.startNamesake(3, 4, dir)
		f.waitForExit(4, 75)
		f.waitForVoter(f.startNamesake(3, 4, dir), "n1")
	})
}
