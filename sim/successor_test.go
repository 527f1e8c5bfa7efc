package sim

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/internal/exitcode"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/sim/fault"
	"weir/topology"
)

// inFormedFleet runs f with the nodes n1 to n3, which vote.
func inFormedFleet(t *testing.T, f func(*fleet)) {
	inFleet(t, 3, 3, func(fl *fleet) {
		for i := range fl.size {
			fl.up(i + 1)
		}
		fl.whole()
		f(fl)
	})
}

// namesake starts a node with the name of node i at address at. dir is its data dir, or "".
func (f *fleet) namesake(i, at int, dir string) *labNode {
	f.up(at, func(cfg *node.Config) {
		cfg.ID = topology.NodeID(fleetName(i))
		cfg.DataDir = dir
	})
	return f.nodes[fleetName(at)]
}

// ends waits for the end of a node, and checks its exit code.
func (f *fleet) ends(i, code int) {
	f.t.Helper()
	select {
	case err := <-f.nodes[fleetName(i)].done:
		delete(f.nodes, fleetName(i))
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

// serves waits until the others call a node alive at its address, and it votes.
func (f *fleet) serves(n *labNode, other string) {
	f.t.Helper()
	f.until(other, "the node is alive and votes", func(st api.Status) bool {
		return st.Quorum && len(n.View().Voters) == 3 && n.View().Stands && slices.ContainsFunc(st.Nodes, func(m api.Node) bool {
			return m.ID == string(n.ID()) && m.Addr == n.Addr() && m.State == "alive" && m.Voter
		})
	})
}

// A node with an empty disk, or none, takes the name of one that has gone in any way.
func TestSuccessor(t *testing.T) {
	tier.Slow(t)
	ways := map[string]func(f *fleet, name, other string){
		"left":        func(f *fleet, name, _ string) { f.leave(name) },
		"just killed": func(f *fleet, name, _ string) { f.kill(name) },
		"evicted": func(f *fleet, name, other string) {
			f.kill(name)
			f.until(other, "it is dead", func(st api.Status) bool { return dead(st, name) })
			if _, err := f.nodes[other].Evict(f.t.Context(), api.Evict{Node: name}); err != nil {
				f.t.Fatal(err)
			}
		},
	}
	for way, remove := range ways {
		for _, moves := range []bool{false, true} {
			t.Run(fmt.Sprint(way, ", moves ", moves), func(t *testing.T) {
				inFormedFleet(t, func(f *fleet) {
					f.kill("n3") // It has had more starts than its successor.
					f.up(3)
					f.serves(f.nodes["n3"], "n1")
					remove(f, "n3", "n1")
					at, dir := 3, f.t.TempDir()
					if moves {
						at, dir = 4, ""
					}
					f.serves(f.namesake(3, at, dir), "n1")
					f.kill("n2") // The quorum needs the new vote.
					time.Sleep(5 * time.Second)
					f.until("n1", "a quorum", func(st api.Status) bool { return st.Quorum })
					f.wantClusters(1)
				})
			})
		}
	}
}

// A second living node of a name is refused, and the first one notices nothing.
func TestNamesakeOfALivingNode(t *testing.T) {
	inFormedFleet(t, func(f *fleet) {
		f.up(4) // It is no seed.
		f.whole()
		before := f.nodes["n1"].View()
		dir := f.t.TempDir()
		for _, name := range []int{4, 4, 1} {
			f.namesake(name, 5, dir)
			f.ends(5, 78)
			if name == 4 && len(f.logs[5].with("joined")) > 0 {
				f.t.Error("it has spoken under the name")
			}
			dir = ""
		}
		time.Sleep(30 * time.Second)
		f.whole()
		if now := f.nodes["n1"].View(); now.Epoch != before.Epoch || now.Term != before.Term {
			f.t.Errorf("the cluster was %+v, and is %+v", before, now)
		}
	})
}

// A node that was cut off ends if it was evicted or replaced meanwhile.
func TestNoNodeStaysUpAsDead(t *testing.T) {
	tier.Slow(t)
	inFormedFleet(t, func(f *fleet) {
		cutOff := func() (lift func()) {
			lift = f.net.Impose(fault.Cut{}, fault.Scope{From: []string{"n3"}, Both: true})
			f.until("n1", "it is dead", func(st api.Status) bool { return st.Quorum && dead(st, "n3") })
			return lift
		}
		lift := cutOff()
		if _, err := f.nodes["n1"].Evict(f.t.Context(), api.Evict{Node: "n3"}); err != nil {
			f.t.Fatal(err)
		}
		lift()
		f.ends(3, 78)
		f.up(3)
		f.serves(f.nodes["n3"], "n1")

		lift = cutOff()
		successor := f.namesake(3, 4, f.t.TempDir())
		f.serves(successor, "n1")
		lift()
		f.ends(3, 78)
		f.serves(successor, "n1")
		f.leave("n4")
		f.up(3)
		f.ends(3, 78)
		if err := os.RemoveAll(filepath.Join(f.disks, "n3")); err != nil {
			f.t.Fatal(err)
		}
		f.up(3)
		f.serves(f.nodes["n3"], "n1")
	})
}

// The cluster gives an ephemeral node up by itself, so its exit code asks for a restart.
func TestForgottenNodeMayRestart(t *testing.T) {
	inFormedFleet(t, func(f *fleet) {
		f.up(4, func(cfg *node.Config) { cfg.Ephemeral = true })
		f.whole()
		lift := f.net.Impose(fault.Cut{}, fault.Scope{From: []string{"n4"}, Both: true})
		f.until("n1", "it is dead", func(st api.Status) bool { return dead(st, "n4") })
		if _, err := f.nodes["n1"].Evict(f.t.Context(), api.Evict{Node: "n4"}); err != nil {
			f.t.Fatal(err)
		}
		lift()
		f.ends(4, 75)
	})
}

// The first boot number of a successor is too low if its clock is behind. Its next start joins.
func TestSuccessorWithAnEarlyClock(t *testing.T) {
	inFormedFleet(t, func(f *fleet) {
		dir := f.t.TempDir()
		f.namesake(3, 4, dir)
		f.ends(4, 78)
		f.wipe(3)
		time.Sleep(time.Second)
		f.up(3)
		f.serves(f.nodes["n3"], "n1")
		f.kill("n3")
		f.namesake(3, 4, dir)
		f.ends(4, 75)
		f.serves(f.namesake(3, 4, dir), "n1")
	})
}
