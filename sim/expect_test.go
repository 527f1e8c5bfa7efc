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

	"weir/internal/tier"
	"weir/node"
	"weir/sim/fault"
)

var expectSeeds = flag.Uint64("expect-seeds", tier.Size[uint64](4, 500), "how many seeds TestExpectUnderFaults runs")

// fleet is nodes with one command line: each joins all addresses, and has a data dir.
type fleet struct {
	*lab
	size, expect int
	logs         map[int]*logLines // of the last start

	mu       sync.Mutex
	clusters []uint64 // all log IDs that any node has had
}

func inFleet(t *testing.T, size, expect int, f func(*fleet)) {
	inLab(t, "tap -> sink", func(l *lab) {
		l.disks = l.t.TempDir()
		f(&fleet{lab: l, size: size, expect: expect, logs: make(map[int]*logLines)})
	})
}

func fleetName(i int) string { return fmt.Sprint("n", i) }

// up starts node i, from 1.
func (f *fleet) up(i int, edits ...func(*node.Config)) {
	f.logs[i] = new(logLines)
	f.launch(func(cfg *node.Config) {
		if cfg.Log == nil {
			f.logs[i].keep(cfg)
		}
		cfg.Pipelines = nil
		cfg.Expect = f.expect
		for seed := range f.size {
			cfg.Join = append(cfg.Join, labAddr(seed+1).String())
		}
		cfg.Hooks.State = f.note
		for _, edit := range edits {
			edit(cfg)
		}
	}, labAddr(i), fleetName(i), nil)
}

func (f *fleet) note(s node.StateSeen) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s.LogID != 0 && !slices.Contains(f.clusters, s.LogID) {
		f.clusters = append(f.clusters, s.LogID)
	}
}

// wipe kills node i and empties its data dir.
func (f *fleet) wipe(i int) {
	f.kill(fleetName(i))
	if err := os.RemoveAll(filepath.Join(f.disks, fleetName(i))); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fleet) formed() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.clusters)
}

func (f *fleet) wantClusters(want int) {
	f.t.Helper()
	if got := f.formed(); got != want {
		f.t.Fatalf("the nodes have formed %d clusters, want %d", got, want)
	}
}

// whole waits until all running nodes have a quorum and know each other, and checks that there never was a second cluster.
func (f *fleet) whole() {
	f.t.Helper()
	lacking := func() (views []string) {
		for id, n := range f.nodes {
			if v := n.View(); !v.Quorum || len(v.Roster) != len(f.nodes) {
				views = append(views, fmt.Sprintf("%s: %+v", id, v))
			}
		}
		return views
	}
	for began := time.Now(); len(lacking()) > 0 && time.Since(began) < time.Minute; {
		time.Sleep(100 * time.Millisecond)
	}
	f.wantClusters(1)
	if views := lacking(); len(views) > 0 {
		f.t.Fatalf("the cluster is not whole:\n%s", strings.Join(views, "\n"))
	}
}

// Only nodes with the same Expect count. A node with a new disk joins later, also if Expect would let it form a cluster alone.
func TestExpect(t *testing.T) {
	inFleet(t, 5, 3, func(f *fleet) {
		f.up(3)
		f.up(4, func(cfg *node.Config) { cfg.Ephemeral = true })
		f.up(5, func(cfg *node.Config) { cfg.Expect = 0 })
		f.up(1)
		f.logs[1].await(f.t, "it sees 2 of 3 nodes with --expect: n1, n3")
		f.up(2, func(cfg *node.Config) { cfg.Expect = 2 })
		f.logs[2].await(f.t, "this node has --expect 2, and another one --expect 3")
		f.wantClusters(0)
		if said := f.logs[1].with("weir cluster init"); len(said) > 0 {
			f.t.Errorf("it asks for a person: %s", said)
		}
		f.kill("n2")
		f.up(2)
		f.whole()
		if voters := fmt.Sprint(f.nodes["n1"].View().Voters); voters != "[n1 n2 n3]" {
			f.t.Errorf("the voters are %s", voters)
		}
		f.wipe(2)
		f.up(2, func(cfg *node.Config) { cfg.Expect = 1 })
		f.whole()
	})
}

// The node that has chosen the first voters dies for good before there is a leader. The others need it no more.
func TestExpectSurvivesTheProposer(t *testing.T) {
	inFleet(t, 3, 3, func(f *fleet) {
		for i := range f.size {
			f.up(i + 1)
		}
		for began := time.Now(); len(f.nodes) == f.size && time.Since(began) < time.Minute; time.Sleep(time.Millisecond) {
			for i, log := range f.logs {
				if len(f.nodes) == f.size && len(log.with("first voters chosen")) > 0 {
					time.Sleep(10 * time.Millisecond) // Its last ballot arrives.
					f.wantClusters(0)
					f.kill(fleetName(i))
				}
			}
		}
		if len(f.nodes) == f.size {
			f.t.Fatal("no node has chosen the first voters")
		}
		f.whole()
	})
}

// Nodes that reach each other agree even if Expect is too low.
func TestExpectTooLow(t *testing.T) {
	inFleet(t, 6, 2, func(f *fleet) {
		for i := range f.size {
			f.up(i + 1)
		}
		f.whole()
	})
}

// Nodes start in any order, while packets are lost and the network is split. A node dies when it has just written to its store, so that
// others have not heard its answer, or rely on it.
func TestExpectUnderFaults(t *testing.T) {
	tier.Slow(t)
	for seed := range *expectSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			dice := rand.New(rand.NewPCG(seed, 54))
			size := 3 + dice.IntN(3)
			expect := size/2 + 1
			if dice.IntN(4) == 0 {
				expect = size
			}
			inFleet(t, size, expect, func(f *fleet) {
				f.shake(dice)
				f.whole()
			})
		})
	}
}

// shake splits the fleet so that one side can just form a cluster. Three times it waits for a random write to a store, kills that node,
// and starts it on the other side. Then it mends all.
func (f *fleet) shake(dice *rand.Rand) {
	const round = 8 * time.Second     // Nodes that cannot reach all others form a cluster within this time.
	wrote := make(chan int, 3*f.size) // One attempt writes three times on each node.
	up := func(i int) {
		f.up(i, func(cfg *node.Config) {
			cfg.Hooks.Commit = func(_ string, next func() error) error {
				select {
				case wrote <- i:
				default:
				}
				return next()
			}
		})
	}
	delay := time.Duration(1+dice.IntN(30)) * time.Millisecond
	defer f.net.Impose(fault.Delay{Base: delay, Jitter: time.Millisecond}, fault.Scope{})()
	defer f.net.Impose(fault.Loss{Share: 0.2 * dice.Float64() * dice.Float64()}, fault.Scope{})()
	order := dice.Perm(f.size)
	left := make(map[int]bool)
	for _, i := range order[:f.expect] {
		left[i+1] = true
	}
	bridge := 0 // This node reaches both sides.
	if dice.IntN(4) == 0 {
		bridge = 1 + dice.IntN(f.size)
	}
	split := func() (lift func()) {
		sides := map[bool][]string{false: {}, true: {}}
		for i := 1; i <= f.size; i++ {
			if i != bridge {
				sides[left[i]] = append(sides[left[i]], fleetName(i))
			}
		}
		return f.net.Impose(fault.Cut{}, fault.Scope{From: sides[false], To: sides[true], Both: true})
	}
	lift := split()
	for _, i := range dice.Perm(f.size) {
		up(i + 1)
		time.Sleep(time.Duration(dice.IntN(500)) * time.Millisecond)
	}
	for range 3 {
		victim := 1 + dice.IntN(f.size)
		end := time.Now().Add(round)
		for range 1 + dice.IntN(3*f.expect) {
			select {
			case victim = <-wrote:
			case <-time.After(time.Until(end)):
			}
		}
		time.Sleep(time.Duration(2 * dice.Float64() * float64(delay)))
		f.kill(fleetName(victim))
		time.Sleep(time.Duration(dice.IntN(2000)) * time.Millisecond)
		lift()
		left[victim] = !left[victim]
		lift = split()
		up(victim)
		if f.formed() > 0 {
			time.Sleep(round)
		}
		for len(wrote) > 0 {
			<-wrote
		}
	}
	lift()
}
