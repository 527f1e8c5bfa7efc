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

func (f *fleet) wantClusters(want int) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.clusters) != want {
		f.t.Fatalf("the nodes have formed %d clusters, want %d: %x", len(f.clusters), want, f.clusters)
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
func TestExpectSurvivesTheFounder(t *testing.T) {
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

// Nodes start and die in any order, while packets are lost and each path is cut now and then. A node dies most often when it has just
// written to its store, so that others have not heard its answer, or rely on it.
func TestExpectUnderFaults(t *testing.T) {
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

// shake harms the fleet for half a minute, and then mends all.
func (f *fleet) shake(dice *rand.Rand) {
	wrote := make(chan int)
	up := func(i int) {
		f.up(i, func(cfg *node.Config) {
			cfg.Hooks.Commit = func(_ string, next func() error) error {
				err := next()
				select {
				case wrote <- i:
				default:
				}
				return err
			}
		})
	}
	defer f.net.Impose(fault.Loss{Share: 0.2 * dice.Float64()}, fault.Scope{})()
	defer f.net.Impose(fault.Delay{Base: time.Duration(dice.IntN(30)) * time.Millisecond, Jitter: time.Millisecond}, fault.Scope{})()
	var lifts []func()
	mend := func() {
		for _, lift := range lifts {
			lift()
		}
		lifts = nil
	}
	defer mend()
	cut := func() {
		mend()
		var sides [2][]string
		for i := range f.size {
			side := dice.IntN(2)
			sides[side] = append(sides[side], fleetName(i+1))
		}
		if len(sides[0]) > 1 && dice.IntN(2) == 0 {
			sides[0] = sides[0][1:] // One node reaches both sides.
		}
		if len(sides[0]) > 0 && len(sides[1]) > 0 {
			lifts = append(lifts, f.net.Impose(fault.Cut{}, fault.Scope{From: sides[0], To: sides[1], Both: true}))
		}
	}
	cut()
	for end := time.After(30 * time.Second); ; {
		select {
		case <-end:
			for i := range f.size {
				if f.nodes[fleetName(i+1)] == nil {
					up(i + 1)
				}
			}
			return
		case i := <-wrote:
			if dice.IntN(8) != 0 {
				continue
			}
			time.Sleep(time.Duration(dice.IntN(40)) * time.Millisecond)
			f.kill(fleetName(i))
			cut()
		case <-time.After(300 * time.Millisecond):
			if i := 1 + dice.IntN(f.size); f.nodes[fleetName(i)] == nil {
				up(i)
			} else if dice.IntN(20) == 0 {
				cut()
			}
		}
	}
}
