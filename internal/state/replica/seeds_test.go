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

// chaos is a world in which each owner appends to a list, under faults. The world's mu guards its fields.
type chaos struct {
	world
	shown  map[string]string // all that was acked or read
	broken error
}

func (c *chaos) show(key, value string) {
	c.locked(func() {
		if was, ok := c.shown[key]; ok && was != value {
			c.broken = fmt.Errorf("entry %s was %s, and is %s", key, was, value)
		}
		c.shown[key] = value
	})
}

// work writes as the sink of a role does, and reads as its tap does.
func (c *chaos) work(ctx context.Context, r *Replica) {
	for {
		o, err := r.AwaitOwnership(ctx)
		if err != nil {
			return
		}
		list, err := content(o)
		var tap sync.WaitGroup
		tap.Go(func() {
			for n := max(0, len(list)-1); o.err() == nil; {
				if value, found, _ := o.Get(fmt.Append(nil, n)); found {
					c.show(fmt.Sprint(n), string(value))
					n++
				} else {
					c.pause(ctx, 30)
				}
			}
		})
		for n := len(list); err == nil && c.pause(ctx, 40); n++ {
			key, value := fmt.Sprint(n), fmt.Sprint(r.self.Node, c.draw(1e9))
			if err = o.Commit(ctx, set(key, value)); err == nil {
				c.show(key, value)
			}
		}
		tap.Wait()
	}
}

// exists reports whether the store that the log names is still there.
func (c *chaos) exists(m Member) bool { return m.Store != 0 && c.nodes[m.Node].self == m }

// verify checks that the owner and the backup have all that was shown.
func (c *chaos) verify() {
	synctest.Wait()
	g := c.group()
	for _, m := range []Member{g.Owner, g.Backup} {
		if !c.exists(m) {
			continue
		}
		has := must(content(c.nodes[m.Node].cfg.Local))
		if c.nodes[m.Node].meta.Version.Commits > uint64(len(has)) {
			continue // A commit in flight is hidden.
		}
		c.locked(func() {
			for key, value := range c.shown {
				if has[key] != value {
					c.broken = fmt.Errorf("%s lacks entry %s in %+v", m.Node, key, g)
				}
			}
		})
	}
}

// disturb makes a fault, or a change that the orchestrator may make. It never takes away the last copy.
func (c *chaos) disturb() {
	g, name := c.group(), names[c.draw(len(names))]
	both := c.exists(g.Owner) && c.exists(g.Backup)
	outside := name != g.Owner.Node && name != g.Backup.Node
	switch n := c.draw(16); {
	case n < 2:
		c.start(name, c.kill(name))
	case n == 2 && (both || outside):
		c.regroup(func(g *Group) { g.Candidate = "" }) // Else it could replace the last copy.
		c.kill(name)
		c.start(name, vfs.NewCrashableMem())
	case n == 3:
		c.locked(func() { c.cut[name] = true })
	case n == 4:
		c.locked(func() { c.deaf[name] = true })
	case n < 8:
		c.heal()
	case n == 8 && both:
		c.regroup(promote)
	case n == 9 && both:
		c.regroup(func(g *Group) { g.Backup = Member{} })
	case n < 12:
		c.regroup(swap)
	case outside:
		c.regroup(func(g *Group) { g.Candidate = name })
	}
}

func (c *chaos) heal() {
	c.locked(func() {
		clear(c.cut)
		clear(c.deaf)
	})
}

// trySeed returns the invariant that a seed breaks. The seed picks faults and delays, but not the order of goroutines.
func trySeed(t *testing.T, seed uint64, bugs InjectedBugs) error {
	c := &chaos{shown: make(map[string]string)}
	c.bugs = bugs
	c.use = c.work
	c.run(t, seed, func() {
		for range 60 {
			c.pause(c.ctx, 200)
			c.verify()
			c.disturb()
		}
		if bugs != (InjectedBugs{}) {
			return
		}
		c.heal()
		var before, now int
		c.locked(func() { before = len(c.shown) })
		c.until(fmt.Sprint("commits continue with seed ", seed), func() bool {
			c.locked(func() { now = len(c.shown) })
			return now > before+5 && c.group().Candidate == ""
		})
		c.verify()
	})
	return c.broken
}

func TestSeeds(t *testing.T) {
	tier.Slow(t)
	for seed := range tier.Size[uint64](40, 2000) {
		if err := trySeed(t, seed, InjectedBugs{}); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestSeedsFindPlantedBugs(t *testing.T) {
	for _, bugs := range []InjectedBugs{{AckBeforeCopy: true}, {OldOwnerEmits: true}} {
		for seed := uint64(0); trySeed(t, seed, bugs) == nil; seed++ {
			if seed == 40 {
				t.Fatalf("%+v is not found", bugs)
			}
		}
	}
}
