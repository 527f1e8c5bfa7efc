package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/dead"
	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// numDeadLetters is how many dead letters putDeadLetters stores.
const numDeadLetters = 20

// deadLetterCluster is a cluster whose nodes k1 and k2 have data directories, and so can store dead letters.
type deadLetterCluster struct {
	*testCluster
	got   *countingSink
	dirs  map[string]string
	nodes map[string]*Node
	stops map[string]func()
}

func withDeadLetterCluster(t *testing.T, f func(dc *deadLetterCluster)) {
	withCluster(t, "a -> work -> b", func(t *testing.T, c *testCluster) {
		dc := &deadLetterCluster{c, newCountingSink(), map[string]string{"k1": t.TempDir(), "k2": t.TempDir()}, map[string]*Node{}, map[string]func(){}}
		noRelay := func(cfg *Config) { cfg.NoRelay = true } // so that a test can separate k1 from k2
		c.addNode(Role{Name: "a", Tap: numberedTap{0}}, noRelay)
		c.addNode(Role{Name: "b", Sink: dc.got}, noRelay)
		c.addNode(Role{Name: "work", Handler: rejectEverySeventh(new(atomic.Bool))}, noRelay)
		dc.start("k1")
		dc.start("k2")
		f(dc)
	})
}

func (dc *deadLetterCluster) start(id string) {
	dc.nodes[id], dc.stops[id] = dc.addNode(Role{Name: "work", Handler: rejectEverySeventh(new(atomic.Bool))}, func(cfg *Config) {
		cfg.ID, cfg.DataDir = topology.NodeID(id), dc.dirs[id]
	})
	dc.waitFor("the keeper runs", func(st api.Status) bool {
		self, _ := dc.nodes[id].consensus.State().Node(topology.NodeID(id))
		known, _ := dc.testCluster.nodes[0].consensus.State().Node(topology.NodeID(id))
		return isFinished(st) && self.Boot == dc.nodes[id].self.Boot && known.Boot == self.Boot
	})
}

// putDeadLetters writes a fixed set of dead letters directly to a store, so that its node has not compared them with
// those of other nodes.
func (dc *deadLetterCluster) putDeadLetters(s *dead.Store) (ids []string) {
	for i := range numDeadLetters {
		id, err := s.Put(dead.Letter{Pipeline: "p", Role: "work", Record: fmt.Sprint(i)}, dead.Content{Body: fmt.Appendf(nil, `{"id":%d}`, i)})
		if err != nil {
			dc.t.Fatal(err)
		}
		ids = append(ids, id)
	}
	return ids
}

// putOnBothNodes stores the same dead letters on k1 and k2.
func (dc *deadLetterCluster) putOnBothNodes() []string {
	dc.putDeadLetters(dc.nodes["k1"].deadLetters.Store)
	return dc.putDeadLetters(dc.nodes["k2"].deadLetters.Store)
}

func (dc *deadLetterCluster) replay(p api.Pick) api.Replayed {
	progress, err := replayDeadLetters(dc.t, dc.testCluster.nodes[0], p)
	if err != nil {
		dc.t.Errorf("replay: %v", err)
		return api.Replayed{}
	}
	return progress[len(progress)-1]
}

// checkCount waits until the status counts want dead letters, and checks that a listing agrees.
func (dc *deadLetterCluster) checkCount(want int) {
	dc.t.Helper()
	dc.waitFor(fmt.Sprint("status counts ", want), func(st api.Status) bool {
		return want == 0 && len(st.Pipelines[0].Dead) == 0 || len(st.Pipelines[0].Dead) == 1 && st.Pipelines[0].Dead[0].Letters == want
	})
	if list, err := dc.testCluster.nodes[0].deadLetters.List(context.Background(), api.Pick{Limit: 3}); len(list.Letters)+list.More != want || err != nil {
		dc.t.Errorf("the list has %d and %d more, want %d: %v", len(list.Letters), list.More, want, err)
	}
}

// checkArrivedOnce checks that want records have reached the sink, each exactly once.
func (dc *deadLetterCluster) checkArrivedOnce(want int) {
	dc.t.Helper()
	got := dc.got.snapshot()
	for body, times := range got {
		if times != 1 {
			dc.t.Fatalf("%s arrived %d times", body, times)
		}
	}
	if len(got) != want {
		dc.t.Errorf("%d records arrived, want %d", len(got), want)
	}
}

func TestDuplicateDeadLettersAreReplayedOnce(t *testing.T) {
	tier.Slow(t)
	for _, byID := range []bool{false, true} {
		withDeadLetterCluster(t, func(dc *deadLetterCluster) {
			var p api.Pick
			if ids := dc.putOnBothNodes(); byID {
				p.IDs = ids
			}
			if result := dc.replay(p); result.Letters != numDeadLetters || result.Of != numDeadLetters {
				dc.t.Errorf("replayed %+v", result)
			}
			dc.checkArrivedOnce(numDeadLetters)
			dc.checkCount(0)
		})
	}
}

func TestConcurrentReplaysDeliverOnce(t *testing.T) {
	tier.Slow(t)
	withDeadLetterCluster(t, func(dc *deadLetterCluster) {
		dc.putOnBothNodes()
		var group sync.WaitGroup
		var replayed atomic.Int64
		for range 2 {
			group.Go(func() { replayed.Add(int64(dc.replay(api.Pick{}).Letters)) })
		}
		if group.Wait(); replayed.Load() != numDeadLetters {
			dc.t.Errorf("both have replayed %d together", replayed.Load())
		}
		dc.checkArrivedOnce(numDeadLetters)
		dc.checkCount(0)
	})
}

// Duplicates on the disk of a restarted node count once, and a drop deletes all of them.
func TestDuplicateDeadLettersCountOnce(t *testing.T) {
	withDeadLetterCluster(t, func(dc *deadLetterCluster) {
		dc.putOnBothNodes()
		dc.stops["k2"]()
		dc.start("k2")
		dc.checkCount(numDeadLetters)
		if d, err := dc.nodes["k2"].deadLetters.Drop(context.Background(), api.Pick{}); d.Letters != numDeadLetters || err != nil {
			dc.t.Errorf("dropped %+v, %v", d, err)
		}
		dc.checkCount(0)
	})
}

// One node is down while the other replays or drops the dead letters. Its duplicates are deleted when it returns, and
// the dead letters do not reappear if the same records are dead-lettered again.
func TestCopiesOfAKeeperThatWasAway(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct {
		away, stays string
		arrive      int
	}{{"k1", "k2", numDeadLetters}, {"k2", "k1", numDeadLetters}, {"k1", "k2", 0}} {
		withDeadLetterCluster(t, func(dc *deadLetterCluster) {
			dc.stops[c.away]()
			s, err := dead.Open(dc.dirs[c.away]+"/dead.db", true)
			if err != nil {
				dc.t.Fatal(err)
			}
			dc.putDeadLetters(s)
			s.Close()
			dc.putDeadLetters(dc.nodes[c.stays].deadLetters.Store)
			if c.arrive > 0 {
				dc.replay(api.Pick{})
			} else if _, err := dc.nodes[c.stays].deadLetters.Drop(context.Background(), api.Pick{}); err != nil {
				dc.t.Fatal(err)
			}
			dc.start(c.away)
			if result := dc.replay(api.Pick{}); result.Of != 0 {
				dc.t.Errorf("%+v: replayed again: %+v", c, result)
			}
			dc.putOnBothNodes()
			dc.checkCount(0)
			dc.checkArrivedOnce(c.arrive)
		})
	}
}

func TestReplaySkipsLettersReplacedWhileTheirNodeWasDown(t *testing.T) {
	tier.Slow(t)
	withDeadLetterCluster(t, func(dc *deadLetterCluster) {
		dc.stops["k1"]()
		kill := dc.startKillable("k1") // A node that stops in order hands its dead letters over.
		dc.putDeadLetters(dc.nodes["k1"].deadLetters.Store)
		dc.checkCount(numDeadLetters)
		kill()
		replaced := dead.Replacement{Pipeline: "p", Roles: []string{"work"}, Input: "prices.csv"}
		if err := dc.testCluster.nodes[0].deadLetters.MarkReplaced(context.Background(), replaced); err != nil {
			dc.t.Fatal(err)
		}
		dc.start("k1")
		later := dead.Letter{Pipeline: "p", Role: "work", Record: "later", TimeMS: time.Now().UnixMilli() + 1}
		if _, err := dc.nodes["k1"].deadLetters.Store.Put(later, dead.Content{Body: []byte(`{"id":1}`)}); err != nil {
			dc.t.Fatal(err)
		}
		dc.replay(api.Pick{})
		dc.checkArrivedOnce(1)
		dc.checkCount(numDeadLetters)
	})
}

// The owner k1 is outside the roster, and no node knows that it has dead letters, as after a restart of the whole cluster.
// The node that has marked them is gone when k1 returns.
func TestReplaySkipsLettersOfAnUnknownOwner(t *testing.T) {
	tier.Slow(t)
	withDeadLetterCluster(t, func(dc *deadLetterCluster) {
		dc.stops["k1"]()
		s, err := dead.Open(dc.dirs["k1"]+"/dead.db", true)
		if err != nil {
			dc.t.Fatal(err)
		}
		dc.putDeadLetters(s)
		s.Close()
		replaced := dead.Replacement{Pipeline: "p", Roles: []string{"work"}, Input: "prices.csv"}
		if err := dc.nodes["k2"].deadLetters.MarkReplaced(context.Background(), replaced); err != nil {
			dc.t.Fatal(err)
		}
		dc.start("k1")
		dc.waitFor("k1 has copied the replacement", func(api.Status) bool {
			missed, _ := dc.nodes["k1"].deadLetters.Store.Missed()
			return len(missed) == 1
		})
		dc.stops["k2"]()
		if result := dc.replay(api.Pick{}); result.Letters != 0 || len(result.Notes) != 1 {
			dc.t.Errorf("replayed %+v, want nothing and one note", result)
		}
		dc.checkArrivedOnce(0)
		dc.checkCount(numDeadLetters)
	})
}

// A tap sends a corrected file when MarkReplaced returns, so the old rows of a replay in progress must have arrived by then.
func TestReplacementWaitsForAReplay(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "a -> work -> b", func(t *testing.T, c *testCluster) {
		dc := &deadLetterCluster{testCluster: c, got: newCountingSink()}
		var hasStarted atomic.Bool
		slow := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			hasStarted.Store(true)
			time.Sleep(time.Second) // in virtual time
			return e.Emit(ctx, stream.Out{Body: r.Body})
		})
		tapNode, _ := c.addNode(Role{Name: "a", Tap: numberedTap{0}})
		c.addNode(Role{Name: "b", Sink: dc.got})
		owner, _ := c.addNode(Role{Name: "work", Handler: slow}, func(cfg *Config) { cfg.DataDir = t.TempDir() })
		c.waitFor("the pipeline has finished", isFinished)
		dc.putDeadLetters(owner.deadLetters.Store)

		var group sync.WaitGroup
		defer group.Wait()
		group.Go(func() { dc.replay(api.Pick{}) })
		c.waitFor("the replay has started", func(api.Status) bool { return hasStarted.Load() })
		replaced := dead.Replacement{Pipeline: "p", Roles: []string{"work"}, Input: "prices.csv"}
		if err := tapNode.deadLetters.MarkReplaced(context.Background(), replaced); err != nil {
			t.Fatal(err)
		}
		dc.checkArrivedOnce(numDeadLetters)
	})
}

// The pages of a list have each dead letter once, although all have the same time and are on two nodes.
func TestDeadLetterPages(t *testing.T) {
	withDeadLetterCluster(t, func(dc *deadLetterCluster) {
		var want, got []string
		for i := range numDeadLetters {
			store := dc.nodes[fmt.Sprint("k", 1+i%2)].deadLetters.Store
			id, err := store.Put(dead.Letter{Pipeline: "p", Role: "work", Record: fmt.Sprint(i), TimeMS: 1}, dead.Content{})
			if err != nil {
				dc.t.Fatal(err)
			}
			want = append(want, id)
		}
		for pick := (api.Pick{Limit: 3}); len(got) <= len(want); {
			list, err := dc.testCluster.nodes[0].deadLetters.List(context.Background(), pick)
			if err != nil {
				dc.t.Fatal(err)
			}
			for _, l := range list.Letters {
				got = append(got, l.ID)
			}
			if pick.After = list.Next; list.Next == "" {
				break
			}
		}
		slices.Sort(want)
		if slices.Sort(got); !slices.Equal(got, want) {
			dc.t.Errorf("the pages have %v, want %v", got, want)
		}
	})
}
