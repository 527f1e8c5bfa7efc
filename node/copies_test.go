package node

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
	"weir/node/dead"
	"weir/topology"
)

// copied is how many letters both keepers have.
const copied = 20

// keepers is a cluster whose nodes k1 and k2 have disks.
type keepers struct {
	*cluster
	got   *collect
	dirs  map[string]string
	nodes map[string]*Node
	stops map[string]func()
}

func inKeepers(t *testing.T, f func(k *keepers)) {
	inCluster(t, "a -> work -> b", func(t *testing.T, c *cluster) {
		k := &keepers{c, newCollect(), map[string]string{"k1": t.TempDir(), "k2": t.TempDir()}, map[string]*Node{}, map[string]func(){}}
		c.add(Role{Name: "a", Tap: numbered{0}})
		c.add(Role{Name: "b", Sink: k.got})
		c.add(Role{Name: "work", Handler: picky(new(atomic.Bool))})
		k.start("k1")
		k.start("k2")
		f(k)
	})
}

func (k *keepers) start(id string) {
	k.nodes[id], k.stops[id] = k.add(Role{Name: "work", Handler: picky(new(atomic.Bool))}, func(cfg *Config) {
		cfg.ID, cfg.DataDir = topology.NodeID(id), k.dirs[id]
	})
	k.until("the keeper runs", func(st api.Status) bool {
		self, _ := k.nodes[id].consensus.State().Node(topology.NodeID(id))
		known, _ := k.cluster.nodes[0].consensus.State().Node(topology.NodeID(id))
		return finished(st) && self.Boot == k.nodes[id].self.Boot && known.Boot == self.Boot
	})
}

// put writes the same letters into a store, so that its node has not compared them.
func (k *keepers) put(s *dead.Store) (ids []string) {
	for i := range copied {
		id, err := s.Put(dead.Letter{Pipeline: "p", Role: "work", Record: fmt.Sprint(i)}, dead.Content{Body: fmt.Appendf(nil, `{"id":%d}`, i)})
		if err != nil {
			k.t.Fatal(err)
		}
		ids = append(ids, id)
	}
	return ids
}

// copy gives both keepers the same letters.
func (k *keepers) copy() []string {
	k.put(k.nodes["k1"].letters.Store)
	return k.put(k.nodes["k2"].letters.Store)
}

func (k *keepers) replay(p api.Pick) api.Replayed {
	far, err := replay(k.t, k.cluster.nodes[0], p)
	if err != nil {
		k.t.Errorf("replay: %v", err)
		return api.Replayed{}
	}
	return far[len(far)-1]
}

// counted waits until status counts so many letters, and checks that a list does.
func (k *keepers) counted(want int) {
	k.t.Helper()
	k.until(fmt.Sprint("status counts ", want), func(st api.Status) bool {
		return want == 0 && len(st.Pipelines[0].Dead) == 0 || len(st.Pipelines[0].Dead) == 1 && st.Pipelines[0].Dead[0].Letters == want
	})
	if list, err := k.cluster.nodes[0].letters.List(context.Background(), api.Pick{Limit: 3}); len(list.Letters)+list.More != want || err != nil {
		k.t.Errorf("the list has %d and %d more, want %d: %v", len(list.Letters), list.More, want, err)
	}
}

// arrived checks that so many records have arrived, each once.
func (k *keepers) arrived(want int) {
	k.t.Helper()
	got := k.got.copy()
	for body, times := range got {
		if times != 1 {
			k.t.Fatalf("%s arrived %d times", body, times)
		}
	}
	if len(got) != want {
		k.t.Errorf("%d records arrived, want %d", len(got), want)
	}
}

func TestCopiesAreReplayedOnce(t *testing.T) {
	tier.Slow(t)
	for _, byID := range []bool{false, true} {
		inKeepers(t, func(k *keepers) {
			var p api.Pick
			if ids := k.copy(); byID {
				p.IDs = ids
			}
			if far := k.replay(p); far.Letters != copied || far.Of != copied {
				k.t.Errorf("replayed %+v", far)
			}
			k.arrived(copied)
			k.counted(0)
		})
	}
}

func TestCopiesOfTwoReplaysAtOnce(t *testing.T) {
	tier.Slow(t)
	inKeepers(t, func(k *keepers) {
		k.copy()
		var group sync.WaitGroup
		var replayed atomic.Int64
		for range 2 {
			group.Go(func() { replayed.Add(int64(k.replay(api.Pick{}).Letters)) })
		}
		if group.Wait(); replayed.Load() != copied {
			k.t.Errorf("both have replayed %d together", replayed.Load())
		}
		k.arrived(copied)
		k.counted(0)
	})
}

// Copies on the disk of a node that starts count once, and a drop takes all.
func TestCopiesCountOnce(t *testing.T) {
	inKeepers(t, func(k *keepers) {
		k.copy()
		k.stops["k2"]()
		k.start("k2")
		k.counted(copied)
		if d, err := k.nodes["k2"].letters.Drop(context.Background(), api.Pick{}); d.Letters != copied || err != nil {
			k.t.Errorf("dropped %+v, %v", d, err)
		}
		k.counted(0)
	})
}

// A keeper is away while the other one replays or drops the letters. Its copies go when it is back, and the letters do not come again
// when their records are given up once more.
func TestCopiesOfAKeeperThatWasAway(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct {
		away, stays string
		arrive      int
	}{{"k1", "k2", copied}, {"k2", "k1", copied}, {"k1", "k2", 0}} {
		inKeepers(t, func(k *keepers) {
			k.stops[c.away]()
			s, err := dead.Open(k.dirs[c.away]+"/dead.db", true)
			if err != nil {
				k.t.Fatal(err)
			}
			k.put(s)
			s.Close()
			k.put(k.nodes[c.stays].letters.Store)
			if c.arrive > 0 {
				k.replay(api.Pick{})
			} else if _, err := k.nodes[c.stays].letters.Drop(context.Background(), api.Pick{}); err != nil {
				k.t.Fatal(err)
			}
			k.start(c.away)
			if far := k.replay(api.Pick{}); far.Of != 0 {
				k.t.Errorf("%+v: replayed again: %+v", c, far)
			}
			k.copy()
			k.counted(0)
			k.arrived(c.arrive)
		})
	}
}
