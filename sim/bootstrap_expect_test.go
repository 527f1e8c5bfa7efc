package sim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node"
)

var expectSeeds = flag.Uint64("expect-seeds", tier.Size[uint64](4, 500), "how many seeds TestExpectUnderFaults runs")

// expectCluster is a set of nodes that bootstrap a cluster by themselves, with --expect. All have the same command
// line: each lists all addresses to join, and has a data directory.
type expectCluster struct {
	*testCluster
	size, expect int
	logs         map[int]*logCapture // by node number: the log of its latest start

	mu     sync.Mutex
	logIDs []uint64 // every Raft log ID that any node has had; each is one cluster
}

func withExpectCluster(t *testing.T, size, expect int, f func(*expectCluster)) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.dataRoot = tc.t.TempDir()
		f(&expectCluster{testCluster: tc, size: size, expect: expect, logs: make(map[int]*logCapture)})
	})
}

func nthNodeName(i int) string { return fmt.Sprint("n", i) }

// startNth starts node i, counting from 1.
func (f *expectCluster) startNth(i int, edits ...func(*node.Config)) {
	f.logs[i] = new(logCapture)
	f.launch(func(cfg *node.Config) {
		if cfg.Log == nil {
			f.logs[i].install(cfg)
		}
		cfg.Pipelines = nil
		cfg.Expect = f.expect
		for seed := range f.size {
			cfg.Join = append(cfg.Join, testAddr(seed+1).String())
		}
		cfg.Hooks.State = f.recordLogID
		for _, edit := range edits {
			edit(cfg)
		}
	}, testAddr(i), nthNodeName(i), nil)
}

func (f *expectCluster) recordLogID(s node.StateSeen) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s.LogID != 0 && !slices.Contains(f.logIDs, s.LogID) {
		f.logIDs = append(f.logIDs, s.LogID)
	}
}

// wipe kills node i, and deletes its data directory.
func (f *expectCluster) wipe(i int) {
	f.kill(nthNodeName(i))
	if err := os.RemoveAll(filepath.Join(f.dataRoot, nthNodeName(i))); err != nil {
		f.t.Fatal(err)
	}
}

func (f *expectCluster) clusterCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.logIDs)
}

func (f *expectCluster) wantClusters(want int) {
	f.t.Helper()
	if got := f.clusterCount(); got != want {
		f.t.Fatalf("the nodes have formed %d clusters, want %d", got, want)
	}
}

// waitForOneCluster waits until all running nodes have a quorum and know each other. It also checks that there has
// never been a second cluster.
func (f *expectCluster) waitForOneCluster() {
	f.t.Helper()
	incomplete := func() (views []string) {
		for id, n := range f.nodes {
			if v := n.View(); !v.Quorum || len(v.Roster) != len(f.nodes) {
				views = append(views, fmt.Sprintf("%s: %+v", id, v))
			}
		}
		return views
	}
	for start := time.Now(); len(incomplete()) > 0 && time.Since(start) < time.Minute; {
		time.Sleep(100 * time.Millisecond)
	}
	f.wantClusters(1)
	if views := incomplete(); len(views) > 0 {
		f.t.Fatalf("the cluster is not whole:\n%s", strings.Join(views, "\n"))
	}
}

// Only nodes with the same Expect count towards it. A node with an empty disk joins the existing cluster later, even if
// its Expect would let it form one alone.
func TestExpectCountsOnlyMatchingNodes(t *testing.T) {
	withExpectCluster(t, 5, 3, func(f *expectCluster) {
		f.startNth(3)
		f.startNth(4, func(cfg *node.Config) { cfg.Ephemeral = true })
		f.startNth(5, func(cfg *node.Config) { cfg.Expect = 0 })
		f.startNth(1)
		f.logs[1].waitForLine(f.t, "it sees 2 of 3 nodes with --expect: n1, n3")
		f.startNth(2, func(cfg *node.Config) { cfg.Expect = 2 })
		f.logs[2].waitForLine(f.t, "this node has --expect 2, but another has --expect 3")
		f.wantClusters(0)
		if lines := f.logs[1].linesContaining("weir cluster init"); len(lines) > 0 {
			f.t.Errorf("it asks for a person: %s", lines)
		}
		f.kill("n2")
		f.startNth(2)
		f.waitForOneCluster()
		if voters := fmt.Sprint(f.nodes["n1"].View().Voters); voters != "[n1 n2 n3]" {
			f.t.Errorf("the voters are %s", voters)
		}
		f.wipe(2)
		f.startNth(2, func(cfg *node.Config) { cfg.Expect = 1 })
		f.waitForOneCluster()
	})
}

// The node that has chosen the first voters dies for good before a leader is elected. The others form the cluster
// without it.
func TestExpectSurvivesTheProposer(t *testing.T) {
	withExpectCluster(t, 3, 3, func(f *expectCluster) {
		for i := range f.size {
			f.startNth(i + 1)
		}
		for began := time.Now(); len(f.nodes) == f.size && time.Since(began) < time.Minute; time.Sleep(time.Millisecond) {
			for i, log := range f.logs {
				if len(f.nodes) == f.size && len(log.linesContaining("first voters chosen")) > 0 {
					time.Sleep(10 * time.Millisecond) // let its last ballot arrive
					f.wantClusters(0)
					f.kill(nthNodeName(i))
				}
			}
		}
		if len(f.nodes) == f.size {
			f.t.Fatal("no node has chosen the first voters")
		}
		f.waitForOneCluster()
	})
}

// Nodes that can reach each other form a single cluster, even if Expect is too low.
func TestExpectTooLow(t *testing.T) {
	withExpectCluster(t, 6, 2, func(f *expectCluster) {
		for i := range f.size {
			f.startNth(i + 1)
		}
		f.waitForOneCluster()
	})
}

// Nodes start in random order, with packet loss and a network partition. Nodes are killed just after they have written
// to their store, when the others either have not received their response or already rely on it. Only one cluster may
// form.
func TestExpectUnderFaults(t *testing.T) {
	tier.In(t, tier.E2E)
	for seed := range *expectSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 54))
			size := 3 + rng.IntN(3)
			expect := size/2 + 1
			if rng.IntN(4) == 0 {
				expect = size
			}
			withExpectCluster(t, size, expect, func(f *expectCluster) {
				f.bootstrapUnderFaults(rng)
				f.waitForOneCluster()
			})
		})
	}
}

// bootstrapUnderFaults starts the nodes in a partitioned network, in which one side is just large enough to form a
// cluster. Three times, it waits for a random write to a store, kills the node that made it, and restarts that node on
// the other side. Then it heals the network.
func (f *expectCluster) bootstrapUnderFaults(rng *rand.Rand) {
	const round = 8 * time.Second     // Nodes that cannot reach all others form a cluster within this time.
	wrote := make(chan int, 3*f.size) // One bootstrap attempt writes three times on each node.
	up := func(i int) {
		f.startNth(i, func(cfg *node.Config) {
			cfg.Hooks.Commit = func(_ string, next func() error) error {
				select {
				case wrote <- i:
				default:
				}
				return next()
			}
		})
	}
	delay := time.Duration(1+rng.IntN(30)) * time.Millisecond
	defer f.net.Impose(fault.Delay{Base: delay, Jitter: time.Millisecond}, fault.Scope{})()
	defer f.net.Impose(fault.Loss{Share: 0.2 * rng.Float64() * rng.Float64()}, fault.Scope{})()
	order := rng.Perm(f.size)
	left := make(map[int]bool)
	for _, i := range order[:f.expect] {
		left[i+1] = true
	}
	bridge := 0 // the node that can reach both sides; 0 for none
	if rng.IntN(4) == 0 {
		bridge = 1 + rng.IntN(f.size)
	}
	split := func() (lift func()) {
		sides := map[bool][]string{false: {}, true: {}}
		for i := 1; i <= f.size; i++ {
			if i != bridge {
				sides[left[i]] = append(sides[left[i]], nthNodeName(i))
			}
		}
		return f.net.Impose(fault.Cut{}, fault.Scope{From: sides[false], To: sides[true], Both: true})
	}
	lift := split()
	for _, i := range rng.Perm(f.size) {
		up(i + 1)
		time.Sleep(time.Duration(rng.IntN(500)) * time.Millisecond)
	}
	for range 3 {
		victim := 1 + rng.IntN(f.size)
		end := time.Now().Add(round)
		for range 1 + rng.IntN(3*f.expect) {
			select {
			case victim = <-wrote:
			case <-time.After(time.Until(end)):
			}
		}
		time.Sleep(time.Duration(2 * rng.Float64() * float64(delay)))
		f.kill(nthNodeName(victim))
		time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
		lift()
		left[victim] = !left[victim]
		lift = split()
		up(victim)
		if f.clusterCount() > 0 {
			time.Sleep(round)
		}
		for len(wrote) > 0 {
			<-wrote
		}
	}
	lift()
}
