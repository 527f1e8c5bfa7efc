package replica

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"weir/internal/tier"
)

// chaosCluster is a testCluster in which each owner appends to a list while faults are injected. The testCluster's mu
// protects its fields.
type chaosCluster struct {
	testCluster
	observed  map[string]string // every entry that was committed or read
	violation error             // the last violation of an invariant
}

// observe records an entry that a client has seen, and checks that its value has never been different.
func (c *chaosCluster) observe(key, value string) {
	c.withLock(func() {
		if previous, ok := c.observed[key]; ok && previous != value {
			c.violation = fmt.Errorf("entry %s was %s, and is %s", key, previous, value)
		}
		c.observed[key] = value
	})
}

// runWorkload writes like the sink of a role and reads like its tap, whenever r is the owner.
func (c *chaosCluster) runWorkload(ctx context.Context, r *Replica) {
	for {
		o, err := r.AwaitOwnership(ctx)
		if err != nil {
			return
		}
		list, err := readAll(o)
		var tap sync.WaitGroup
		tap.Go(func() {
			for n := max(0, len(list)-1); o.deposedErr() == nil; {
				if value, found, _ := o.Get(fmt.Append(nil, n)); found {
					c.observe(fmt.Sprint(n), string(value))
					n++
				} else {
					c.sleepRandom(ctx, 30)
				}
			}
		})
		for n := len(list); err == nil && c.sleepRandom(ctx, 40); n++ {
			key, value := fmt.Sprint(n), fmt.Sprint(r.self.Node, c.randIntN(1e9))
			if err = o.Commit(ctx, batchOf(key, value)); err == nil {
				c.observe(key, value)
			}
		}
		tap.Wait()
	}
}

// storeExists reports whether the store that the log names for a member still exists.
func (c *chaosCluster) storeExists(m Member) bool { return m.Store != 0 && c.nodes[m.Node].self == m }

// verifyCopies checks that the owner and the backup have every observed entry.
func (c *chaosCluster) verifyCopies() {
	synctest.Wait()
	g := c.currentGroup()
	for _, m := range []Member{g.Owner, g.Backup} {
		if !c.storeExists(m) {
			continue
		}
		stored := must(readAll(c.nodes[m.Node].cfg.Local))
		if c.nodes[m.Node].meta.Version.Commits > uint64(len(stored)) {
			continue // A commit is in flight, and is hidden from reads.
		}
		c.withLock(func() {
			for key, value := range c.observed {
				if stored[key] != value {
					c.violation = fmt.Errorf("%s lacks entry %s in %+v", m.Node, key, g)
				}
			}
		})
	}
}

// injectFault causes a random fault, or a change that the orchestrator could make. It never destroys the last copy.
func (c *chaosCluster) injectFault() {
	g, name := c.currentGroup(), nodeNames[c.randIntN(len(nodeNames))]
	hasBothCopies := c.storeExists(g.Owner) && c.storeExists(g.Backup)
	hasNoCopy := name != g.Owner.Node && name != g.Backup.Node
	switch n := c.randIntN(16); {
	case n < 2:
		c.startNode(name, c.crashNode(name))
	case n == 2 && (hasBothCopies || hasNoCopy):
		c.changeGroup(func(g *Group) { g.Candidate = "" }) // Otherwise the wiped candidate could replace the last copy.
		c.crashNode(name)
		c.startNode(name, vfs.NewCrashableMem())
	case n == 3:
		c.withLock(func() { c.partitioned[name] = true })
	case n == 4:
		c.withLock(func() { c.staleLog[name] = true })
	case n < 8:
		c.healNetwork()
	case n == 8 && hasBothCopies:
		c.changeGroup(promoteBackup)
	case n == 9 && hasBothCopies:
		c.changeGroup(func(g *Group) { g.Backup = Member{} })
	case n < 12:
		c.changeGroup(swapOwnerAndBackup)
	case hasNoCopy:
		c.changeGroup(func(g *Group) { g.Candidate = name })
	}
}

func (c *chaosCluster) healNetwork() {
	c.withLock(func() {
		clear(c.partitioned)
		clear(c.staleLog)
	})
}

// runSeed runs one randomized scenario, and returns the violated invariant, if any. The seed determines faults and
// delays, but not the scheduling of goroutines.
func runSeed(t *testing.T, seed uint64, bugs InjectedBugs) error {
	c := &chaosCluster{observed: make(map[string]string)}
	c.bugs = bugs
	c.workload = c.runWorkload
	c.run(t, seed, func() {
		for range 60 {
			c.sleepRandom(c.ctx, 200)
			c.verifyCopies()
			c.injectFault()
		}
		if bugs != (InjectedBugs{}) {
			return
		}
		c.healNetwork()
		var before, now int
		c.withLock(func() { before = len(c.observed) })
		c.waitUntil(fmt.Sprint("commits continue with seed ", seed), func() bool {
			c.withLock(func() { now = len(c.observed) })
			return now > before+5 && c.currentGroup().Candidate == ""
		})
		c.verifyCopies()
	})
	return c.violation
}

func TestInvariantsHoldUnderRandomFaults(t *testing.T) {
	tier.Slow(t)
	for seed := range tier.Size[uint64](40, 2000) {
		if err := runSeed(t, seed, InjectedBugs{}); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestRandomFaultsFindInjectedBugs(t *testing.T) {
	for _, bugs := range []InjectedBugs{{AckBeforeCopy: true}, {OldOwnerEmits: true}} {
		for seed := uint64(0); runSeed(t, seed, bugs) == nil; seed++ {
			if seed == 40 {
				t.Fatalf("%+v is not found", bugs)
			}
		}
	}
}
