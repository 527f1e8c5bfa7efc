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

// checkStoredOn checks that the listing is complete, and that the node id stores all dead letters.
func (dc *deadLetterCluster) checkStoredOn(id string, want int) {
	dc.t.Helper()
	dc.checkCount(want)
	list, err := dc.testCluster.nodes[0].deadLetters.List(context.Background(), api.Pick{})
	if kept := dc.nodes[id].deadLetters.Counts()["p/work"]; err != nil || len(list.Silent) > 0 || kept != want {
		dc.t.Errorf("%s keeps %d, want %d; silent: %v, %v", id, kept, want, list.Silent, err)
	}
}

// Of two duplicates, the one on the node with the lower ID survives, so both directions are tested.
func TestDrainHandsOverDeadLetters(t *testing.T) {
	for _, c := range []struct{ goes, stays string }{{"k1", "k2"}, {"k2", "k1"}} {
		withDeadLetterCluster(t, func(dc *deadLetterCluster) {
			dc.putDeadLetters(dc.nodes[c.goes].deadLetters.Store)
			dc.checkCount(numDeadLetters)
			dc.stops[c.goes]()
			if err := os.RemoveAll(dc.dirs[c.goes]); err != nil {
				dc.t.Fatal(err)
			}
			dc.checkStoredOn(c.stays, numDeadLetters)
			dc.replay(api.Pick{})
			dc.checkArrivedOnce(numDeadLetters)
		})
	}
}

func TestKillDuringHandoverLosesNothing(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct{ goes, killed string }{{"k1", "k1"}, {"k2", "k2"}, {"k1", "k2"}} {
		withDeadLetterCluster(t, func(dc *deadLetterCluster) {
			dc.stops[c.killed]()
			kill := dc.startKillable(c.killed)
			dc.putDeadLetters(dc.nodes[c.goes].deadLetters.Store)
			receiver := dc.nodes[map[string]string{"k1": "k2", "k2": "k1"}[c.goes]]
			dc.nodes[c.goes].requestLeave()
			for deadline := time.Now().Add(time.Minute); len(receiver.deadLetters.Counts()) == 0; time.Sleep(50 * time.Microsecond) {
				if time.Now().After(deadline) {
					dc.t.Fatal("nothing is handed over")
				}
			}
			kill() // The receiver has stored the dead letters, and its response is in transit.
			dc.stops[c.goes]()
			dc.start(c.killed)
			if c.goes != c.killed {
				dc.start(c.goes)
			}
			dc.checkCount(numDeadLetters)
			dc.replay(api.Pick{})
			dc.checkArrivedOnce(numDeadLetters)
		})
	}
}

// The node that should receive the dead letters dies just as the drain is accepted.
func TestDrainReportsStrandedDeadLetters(t *testing.T) {
	tier.Slow(t)
	for _, receiverDies := range []bool{false, true} {
		withDeadLetterCluster(t, func(dc *deadLetterCluster) {
			dc.stops["k2"]()
			kill := dc.startKillable("k2")
			dc.putDeadLetters(dc.nodes["k1"].deadLetters.Store)
			dc.checkCount(numDeadLetters)
			first := dc.testCluster.nodes[0]
			var last api.Ending
			var watch sync.WaitGroup
			watch.Go(func() { // returns when k1 stops
				_ = first.peers.Ask(dc.ctx, "k1", "end", nil, func(b json.RawMessage) error { return json.Unmarshal(b, &last) })
			})
			time.Sleep(time.Second) // virtual time
			if receiverDies {
				kill()
			}
			if _, err := first.Drain(dc.ctx, api.Drain{Node: "k1", Force: true}); err != nil {
				dc.t.Fatal(err)
			}
			watch.Wait()
			if (last.Failure != "") != receiverDies {
				dc.t.Errorf("the heir dies: %v, and the failure is %q", receiverDies, last.Failure)
			}
		})
	}
}

// startKillable is like start, and returns a function that stops the node without letting it drain.
func (dc *deadLetterCluster) startKillable(id string) (kill func()) {
	all := dc.ctx
	defer func() { dc.ctx = all }()
	ctx, cancel := context.WithCancelCause(all)
	dc.ctx = ctx
	dc.start(id)
	stop := dc.stops[id]
	return func() {
		cancel(ErrKilled)
		stop()
	}
}

func TestHandoverWhenTwoNodesLeave(t *testing.T) {
	withDeadLetterCluster(t, func(dc *deadLetterCluster) {
		dc.dirs["k3"] = dc.t.TempDir()
		dc.start("k3")
		dc.putOnBothNodes()
		var group sync.WaitGroup
		group.Go(dc.stops["k1"])
		group.Go(dc.stops["k2"])
		group.Wait()
		dc.checkStoredOn("k3", numDeadLetters)
	})
}

// An ephemeral node stores dead letters only until a persistent node can take them, and no listing waits for it.
func TestEphemeralNodeHandsOverDeadLetters(t *testing.T) {
	withCluster(t, "a -> work -> b", func(t *testing.T, c *testCluster) {
		dc := &deadLetterCluster{c, newCountingSink(), map[string]string{"k1": t.TempDir()}, map[string]*Node{}, map[string]func(){}}
		c.addNode(Role{Name: "a", Tap: numberedTap{0}})
		c.addNode(Role{Name: "b", Sink: dc.got})
		c.addNode(Role{Name: "work", Handler: rejectEverySeventh(new(atomic.Bool))})
		all := c.ctx
		ctx, kill := context.WithCancelCause(all)
		defer kill(nil)
		c.ctx = ctx
		spot, _ := c.addNode(Role{Name: "work", Handler: rejectEverySeventh(new(atomic.Bool))}, func(cfg *Config) {
			cfg.ID, cfg.DataDir, cfg.Ephemeral = "a-spot", t.TempDir(), true
		})
		c.ctx = all
		dc.nodes["a-spot"] = spot
		c.waitFor("it is admitted", func(api.Status) bool { return slices.Contains(c.nodes[0].peers.Roster(), spot.ID()) })
		write := func(seq uint64) {
			l := stream.Letter{Pipeline: "p", Role: "work", Record: stream.Record{ID: stream.ID{Seq: seq}, Out: stream.Out{Body: fmt.Append(nil, seq)}}}
			if err := spot.deadLetters.Write(all, l); err != nil {
				t.Fatal(err)
			}
		}
		write(1)
		dc.checkStoredOn("a-spot", 1)
		dc.start("k1")
		c.waitFor("the letter has moved", func(api.Status) bool {
			return len(spot.deadLetters.Counts()) == 0 && !c.nodes[0].deadLetters.Keeps(spot.ID())
		})
		if recent := spot.deadLetters.Recent("p", "work"); len(recent) != 1 {
			t.Errorf("it remembers %d letters", len(recent))
		}
		write(2)
		dc.checkStoredOn("k1", 2)
		kill(ErrKilled)
		dc.checkStoredOn("k1", 2)
		c.waitFor("it is out of the roster", func(api.Status) bool { return !slices.Contains(c.nodes[0].peers.Roster(), spot.ID()) })
		dc.checkStoredOn("k1", 2)
	})
}
