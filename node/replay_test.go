package node

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
	"weir/sim/fault"
	"weir/stream"
)

// addKeeper starts the node "keeper", which has a disk and no role. It ends with the cause that end gets.
func (c *cluster) addKeeper(dir string) (n *Node, end func(cause error)) {
	cfg := c.config()
	cfg.ID = "keeper"
	cfg.DataDir = dir
	n, err := New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(c.ctx)
	ended := make(chan error, 1)
	c.group.Go(func() { ended <- n.Run(ctx) })
	c.until("the keeper is admitted", func(api.Status) bool {
		self, _ := n.consensus.State().Node("keeper")
		known, _ := c.nodes[0].consensus.State().Node("keeper")
		return self.Boot == n.self.Boot && known.Boot == self.Boot
	})
	return n, func(cause error) {
		cancel(cause)
		if err := <-ended; err != nil {
			c.t.Error(err)
		}
		c.until("the keeper is out of the roster", func(api.Status) bool {
			_, admitted := c.nodes[0].consensus.State().Node("keeper")
			return !admitted
		})
	}
}

// The keeper dies when one sink has all records of a replay and the other has none. Then the last letter is replayed alone, and then the rest.
func TestReplayResumes(t *testing.T) {
	tier.Slow(t)
	inCluster(t, "a -> work -> b\nwork -> gate -> c", func(t *testing.T, c *cluster) {
		early := &keepers{cluster: c, got: newCollect()}
		late := &keepers{cluster: c, got: newCollect()}
		var open atomic.Bool
		c.add(Role{Name: "a", Tap: numbered{0}})
		c.add(Role{Name: "b", Sink: early.got})
		c.add(Role{Name: "c", Sink: late.got})
		c.add(Role{Name: "work", Handler: picky(new(atomic.Bool))})
		c.add(Role{Name: "gate", Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if !open.Load() {
				return stream.Retry(time.Second, errors.New("the gate is closed"))
			}
			return e.Emit(ctx, stream.Out{Body: r.Body})
		})})
		worker := c.nodes[3]
		c.until("the pipeline runs", finished)
		dir := t.TempDir()
		keeper, end := c.addKeeper(dir)
		ids := early.put(keeper.letters.Store)
		c.group.Go(func() { early.replay(api.Pick{}) })
		c.until("one sink has all", func(api.Status) bool { return len(early.got.copy()) == copied })
		end(ErrKilled)
		c.net.Impose(fault.Cut{}, fault.Scope{From: []string{worker.Addr()}, Both: true}) // Its copies of the records never arrive.
		c.add(Role{Name: "work", Handler: picky(new(atomic.Bool))})
		c.until("the worker is given up", func(api.Status) bool {
			_, admitted := c.nodes[0].consensus.State().Node(worker.ID())
			return !admitted
		})
		open.Store(true)

		c.addKeeper(dir)
		early.replay(api.Pick{IDs: []string{slices.Max(ids)}})
		late.arrived(1)
		if far := early.replay(api.Pick{}); far.Letters != copied-1 {
			t.Errorf("replayed %+v", far)
		}
		early.arrived(copied)
		late.arrived(copied)
	})
}

// Two keepers have the same letters. Both reach the pipeline, but not each other.
func TestCopiesOfKeepersThatAreApart(t *testing.T) {
	inKeepers(t, func(k *keepers) {
		heal := k.net.Impose(fault.Cut{}, fault.Scope{From: []string{k.nodes["k1"].Addr()}, To: []string{k.nodes["k2"].Addr()}, Both: true})
		k.copy()
		if far := k.replay(api.Pick{}); !far.Partial || !strings.Contains(far.Notes[0], "may replay the same letters") {
			k.t.Errorf("replayed %+v", far)
		}
		heal()
		k.replay(api.Pick{})
		k.arrived(copied)
	})
}

// Each answer names a keeper that is out of the roster, unless it has left without letters.
func TestAbsentKeeperIsNamed(t *testing.T) {
	tier.Slow(t)
	for _, tt := range []struct {
		cause   error
		records int
		want    []string
	}{{ErrKilled, 1, []string{"keeper"}}, {nil, 1, []string{"keeper"}}, {nil, 0, nil}} {
		inCluster(t, "a -> work -> b", func(t *testing.T, c *cluster) {
			ill := new(atomic.Bool)
			ill.Store(true)
			a, _ := c.add(Role{Name: "a", Tap: numbered{tt.records}}, letterKeeping)
			c.add(Role{Name: "work", Handler: picky(ill)}, letterKeeping)
			c.add(Role{Name: "b", Sink: newCollect()}, letterKeeping)
			dir := t.TempDir()
			_, end := c.addKeeper(dir)
			c.until("the run is finished", func(st api.Status) bool { return finished(st) && len(st.Voters) == 3 })
			end(tt.cause)
			list, listErr := a.letters.List(t.Context(), api.Pick{})
			dropped, dropErr := a.letters.Drop(t.Context(), api.Pick{Name: "p/work"})
			far, err := replay(t, a, api.Pick{Name: "p"})
			if err = errors.Join(listErr, dropErr, err); err != nil {
				t.Fatal(err)
			}
			for _, silent := range [][]string{list.Silent, dropped.Silent, far[0].Silent} {
				if !slices.Equal(silent, tt.want) {
					t.Errorf("%+v: silent are %v", tt, silent)
				}
			}
			c.addKeeper(dir)
			if list, err := a.letters.List(t.Context(), api.Pick{}); len(list.Letters) != tt.records || len(list.Silent) > 0 || err != nil {
				t.Errorf("%+v: when it is back: %+v, %v", tt, list, err)
			}
		})
	}
}

// A sink tells only a few generations of a source apart. However many replays follow an interrupted one, it still knows the records of that.
func TestReplayResumesAfterManyOthers(t *testing.T) {
	tier.Slow(t)
	inCluster(t, "a -> work -> b\nwork -> gate -> c", func(t *testing.T, c *cluster) {
		k := &keepers{cluster: c, got: newCollect()}
		var open atomic.Bool
		c.add(Role{Name: "a", Tap: numbered{0}})
		c.add(Role{Name: "b", Sink: k.got})
		c.add(Role{Name: "c", Sink: newCollect()})
		c.add(Role{Name: "work", Handler: picky(new(atomic.Bool))})
		c.add(Role{Name: "gate", Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
			if !open.Load() {
				return stream.Retry(time.Second, errors.New("the gate is closed"))
			}
			return nil
		})})
		c.until("the pipeline runs", finished)
		dir := t.TempDir()
		keeper, end := c.addKeeper(dir)
		ids := k.put(keeper.letters.Store)
		c.group.Go(func() { k.replay(api.Pick{IDs: ids[:1]}) })
		c.until("one sink has the record", func(api.Status) bool { return len(k.got.copy()) == 1 })
		end(ErrKilled)
		open.Store(true)

		c.addKeeper(dir)
		for _, id := range slices.Backward(ids) {
			if far := k.replay(api.Pick{IDs: []string{id}}); far.Letters != 1 {
				t.Fatalf("replayed %+v", far)
			}
		}
		k.arrived(copied)
	})
}
