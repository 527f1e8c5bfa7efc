package node

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
)

// listedOn checks that the list is complete, and that one node keeps all letters.
func (k *keepers) listedOn(keeper string, want int) {
	k.t.Helper()
	k.counted(want)
	list, err := k.cluster.nodes[0].letters.List(context.Background(), api.Pick{})
	if kept := k.nodes[keeper].letters.Counts()["p/work"]; err != nil || len(list.Silent) > 0 || kept != want {
		k.t.Errorf("%s keeps %d, want %d; silent: %v, %v", keeper, kept, want, list.Silent, err)
	}
}

// Copies yield to the lower id, so the direction matters.
func TestDrainHandsLettersOver(t *testing.T) {
	for _, c := range []struct{ goes, stays string }{{"k1", "k2"}, {"k2", "k1"}} {
		inKeepers(t, func(k *keepers) {
			k.put(k.nodes[c.goes].letters.Store)
			k.counted(copied)
			k.stops[c.goes]()
			if err := os.RemoveAll(k.dirs[c.goes]); err != nil {
				k.t.Fatal(err)
			}
			k.listedOn(c.stays, copied)
			k.replay(api.Pick{})
			k.arrived(copied)
		})
	}
}

func TestKillDuringAHandOver(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct{ goes, killed string }{{"k1", "k1"}, {"k2", "k2"}, {"k1", "k2"}} {
		inKeepers(t, func(k *keepers) {
			k.stops[c.killed]()
			kill := k.startKillable(c.killed)
			k.put(k.nodes[c.goes].letters.Store)
			heir := k.nodes[map[string]string{"k1": "k2", "k2": "k1"}[c.goes]]
			k.nodes[c.goes].beginLeave()
			for deadline := time.Now().Add(time.Minute); len(heir.letters.Counts()) == 0; time.Sleep(50 * time.Microsecond) {
				if time.Now().After(deadline) {
					k.t.Fatal("nothing is handed over")
				}
			}
			kill() // The heir has stored the letters, and its answer is under way.
			k.stops[c.goes]()
			k.start(c.killed)
			if c.goes != c.killed {
				k.start(c.goes)
			}
			k.counted(copied)
			k.replay(api.Pick{})
			k.arrived(copied)
		})
	}
}

// The heir dies when the drain has just been promised one.
func TestDrainTellsOfStrandedLetters(t *testing.T) {
	tier.Slow(t)
	for _, heirDies := range []bool{false, true} {
		inKeepers(t, func(k *keepers) {
			k.stops["k2"]()
			kill := k.startKillable("k2")
			k.put(k.nodes["k1"].letters.Store)
			k.counted(copied)
			asked := k.cluster.nodes[0]
			var last api.Ending
			var watch sync.WaitGroup
			watch.Go(func() { // ended by the end of k1
				_ = asked.peers.Ask(k.ctx, "k1", "end", nil, func(b json.RawMessage) error { return json.Unmarshal(b, &last) })
			})
			time.Sleep(time.Second) // virtual
			if heirDies {
				kill()
			}
			if _, err := asked.Drain(k.ctx, api.Drain{Node: "k1", Force: true}); err != nil {
				k.t.Fatal(err)
			}
			watch.Wait()
			if (last.Failure != "") != heirDies {
				k.t.Errorf("the heir dies: %v, and the failure is %q", heirDies, last.Failure)
			}
		})
	}
}

// startKillable is start for a node that kill ends without a leave.
func (k *keepers) startKillable(id string) (kill func()) {
	all := k.ctx
	defer func() { k.ctx = all }()
	ctx, cancel := context.WithCancelCause(all)
	k.ctx = ctx
	k.start(id)
	stop := k.stops[id]
	return func() {
		cancel(ErrKilled)
		stop()
	}
}

func TestKeepersLeaveTogether(t *testing.T) {
	inKeepers(t, func(k *keepers) {
		k.dirs["k3"] = k.t.TempDir()
		k.start("k3")
		k.copy()
		var group sync.WaitGroup
		group.Go(k.stops["k1"])
		group.Go(k.stops["k2"])
		group.Wait()
		k.listedOn("k3", copied)
	})
}

// An ephemeral node keeps letters only until a lasting one can, and no list waits for it.
func TestEphemeralNodeKeepsNoLetters(t *testing.T) {
	inCluster(t, "a -> work -> b", func(t *testing.T, c *cluster) {
		k := &keepers{c, newCollect(), map[string]string{"k1": t.TempDir()}, map[string]*Node{}, map[string]func(){}}
		c.add(Role{Name: "a", Tap: numbered{0}})
		c.add(Role{Name: "b", Sink: k.got})
		c.add(Role{Name: "work", Handler: picky(new(atomic.Bool))})
		all := c.ctx
		ctx, kill := context.WithCancelCause(all)
		defer kill(nil)
		c.ctx = ctx
		spot, _ := c.add(Role{Name: "work", Handler: picky(new(atomic.Bool))}, func(cfg *Config) {
			cfg.ID, cfg.DataDir, cfg.Ephemeral = "a-spot", t.TempDir(), true
		})
		c.ctx = all
		k.nodes["a-spot"] = spot
		c.until("it is admitted", func(api.Status) bool { return slices.Contains(c.nodes[0].peers.Roster(), spot.ID()) })
		write := func(seq uint64) {
			l := stream.Letter{Pipeline: "p", Role: "work", Record: stream.Record{ID: stream.ID{Seq: seq}, Out: stream.Out{Body: fmt.Append(nil, seq)}}}
			if err := spot.letters.Write(all, l); err != nil {
				t.Fatal(err)
			}
		}
		write(1)
		k.listedOn("a-spot", 1)
		k.start("k1")
		c.until("the letter has moved", func(api.Status) bool { return len(spot.letters.Counts()) == 0 && !c.nodes[0].letters.Keeps(spot.ID()) })
		if recent := spot.letters.Recent("p", "work"); len(recent) != 1 {
			t.Errorf("it remembers %d letters", len(recent))
		}
		write(2)
		k.listedOn("k1", 2)
		kill(ErrKilled)
		k.listedOn("k1", 2)
		c.until("it is out of the roster", func(api.Status) bool { return !slices.Contains(c.nodes[0].peers.Roster(), spot.ID()) })
		k.listedOn("k1", 2)
	})
}
