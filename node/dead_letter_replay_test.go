package node

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
)

// addStorageNode starts a node with the ID "keeper", which has a data directory for dead letters and no role. stop
// cancels it with the given cause, and waits until it is out of the roster.
func (c *testCluster) addStorageNode(dir string) (n *Node, stop func(cause error)) {
	cfg := c.newConfig()
	cfg.ID = "keeper"
	cfg.DataDir = dir
	n, err := New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(c.ctx)
	ended := make(chan error, 1)
	c.group.Go(func() { ended <- n.Run(ctx) })
	c.waitFor("the keeper is admitted", func(api.Status) bool {
		self, _ := n.consensus.State().Node("keeper")
		known, _ := c.nodes[0].consensus.State().Node("keeper")
		return self.Boot == n.self.Boot && known.Boot == self.Boot
	})
	return n, func(cause error) {
		cancel(cause)
		if err := <-ended; err != nil {
			c.t.Error(err)
		}
		c.waitFor("the keeper is out of the roster", func(api.Status) bool {
			_, admitted := c.nodes[0].consensus.State().Node("keeper")
			return !admitted
		})
	}
}

// The storage node dies when one sink has all records of a replay and the other has none. Then the last dead letter is
// replayed alone, followed by the rest. Each sink must get every record exactly once.
func TestReplayResumes(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "a -> work -> b\nwork -> gate -> c", func(t *testing.T, c *testCluster) {
		early := &deadLetterCluster{testCluster: c, got: newCountingSink()}
		late := &deadLetterCluster{testCluster: c, got: newCountingSink()}
		var open atomic.Bool
		c.addNode(Role{Name: "a", Tap: numberedTap{0}})
		c.addNode(Role{Name: "b", Sink: early.got})
		c.addNode(Role{Name: "c", Sink: late.got})
		c.addNode(Role{Name: "work", Handler: rejectEverySeventh(new(atomic.Bool))})
		c.addNode(Role{Name: "gate", Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if !open.Load() {
				return stream.Retry(time.Second, errors.New("the gate is closed"))
			}
			return e.Emit(ctx, stream.Out{Body: r.Body})
		})})
		worker := c.nodes[3]
		c.waitFor("the pipeline runs", isFinished)
		dir := t.TempDir()
		storage, stop := c.addStorageNode(dir)
		ids := early.putDeadLetters(storage.deadLetters.Store)
		c.group.Go(func() { early.replay(api.Pick{}) })
		c.waitFor("one sink has all", func(api.Status) bool { return len(early.got.snapshot()) == numDeadLetters })
		stop(ErrKilled)
		c.net.Impose(fault.Cut{}, fault.Scope{From: []string{worker.Addr()}, Both: true}) // The records that this worker holds never arrive.
		c.addNode(Role{Name: "work", Handler: rejectEverySeventh(new(atomic.Bool))})
		c.waitFor("the worker is given up", func(api.Status) bool {
			_, admitted := c.nodes[0].consensus.State().Node(worker.ID())
			return !admitted
		})
		open.Store(true)

		c.addStorageNode(dir)
		early.replay(api.Pick{IDs: []string{slices.Max(ids)}})
		late.checkArrivedOnce(1)
		if result := early.replay(api.Pick{}); result.Letters != numDeadLetters-1 {
			t.Errorf("replayed %+v", result)
		}
		early.checkArrivedOnce(numDeadLetters)
		late.checkArrivedOnce(numDeadLetters)
	})
}

// Two nodes store the same dead letters. Both can reach the pipeline, but not each other.
func TestReplayDuringNetworkPartition(t *testing.T) {
	withDeadLetterCluster(t, func(dc *deadLetterCluster) {
		heal := dc.net.Impose(fault.Cut{}, fault.Scope{From: []string{dc.nodes["k1"].Addr()}, To: []string{dc.nodes["k2"].Addr()}, Both: true})
		dc.putOnBothNodes()
		if result := dc.replay(api.Pick{}); !result.Partial || !strings.Contains(result.Notes[0], "may replay the same dead letters") {
			dc.t.Errorf("replayed %+v", result)
		}
		heal()
		dc.replay(api.Pick{})
		dc.checkArrivedOnce(numDeadLetters)
	})
}

// Every response names a storage node that is missing from the roster, unless that node left without any dead letters.
func TestMissingStorageNodeIsReported(t *testing.T) {
	tier.Slow(t)
	for _, tt := range []struct {
		cause   error
		records int
		want    []string
	}{{ErrKilled, 1, []string{"keeper"}}, {nil, 1, []string{"keeper"}}, {nil, 0, nil}} {
		withCluster(t, "a -> work -> b", func(t *testing.T, c *testCluster) {
			failing := new(atomic.Bool)
			failing.Store(true)
			a, _ := c.addNode(Role{Name: "a", Tap: numberedTap{tt.records}}, enableDeadLetters)
			c.addNode(Role{Name: "work", Handler: rejectEverySeventh(failing)}, enableDeadLetters)
			c.addNode(Role{Name: "b", Sink: newCountingSink()}, enableDeadLetters)
			dir := t.TempDir()
			_, stop := c.addStorageNode(dir)
			c.waitFor("the run is finished", func(st api.Status) bool { return isFinished(st) && len(st.Voters) == 3 })
			stop(tt.cause)
			list, listErr := a.deadLetters.List(t.Context(), api.Pick{})
			dropped, dropErr := a.deadLetters.Drop(t.Context(), api.Pick{Name: "p/work"})
			progress, err := replayDeadLetters(t, a, api.Pick{Name: "p"})
			if err = errors.Join(listErr, dropErr, err); err != nil {
				t.Fatal(err)
			}
			for _, silent := range [][]string{list.Silent, dropped.Silent, progress[0].Silent} {
				if !slices.Equal(silent, tt.want) {
					t.Errorf("%+v: silent are %v", tt, silent)
				}
			}
			c.addStorageNode(dir)
			if list, err := a.deadLetters.List(t.Context(), api.Pick{}); len(list.Letters) != tt.records || len(list.Silent) > 0 || err != nil {
				t.Errorf("%+v: when it is back: %+v, %v", tt, list, err)
			}
		})
	}
}

// A sink tracks only a few generations of each source. It must still recognize the records of an interrupted replay,
// however many other replays follow it.
func TestReplayResumesAfterManyOthers(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "a -> work -> b\nwork -> gate -> c", func(t *testing.T, c *testCluster) {
		dc := &deadLetterCluster{testCluster: c, got: newCountingSink()}
		var open atomic.Bool
		c.addNode(Role{Name: "a", Tap: numberedTap{0}})
		c.addNode(Role{Name: "b", Sink: dc.got})
		c.addNode(Role{Name: "c", Sink: newCountingSink()})
		c.addNode(Role{Name: "work", Handler: rejectEverySeventh(new(atomic.Bool))})
		c.addNode(Role{Name: "gate", Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
			if !open.Load() {
				return stream.Retry(time.Second, errors.New("the gate is closed"))
			}
			return nil
		})})
		c.waitFor("the pipeline runs", isFinished)
		dir := t.TempDir()
		storage, stop := c.addStorageNode(dir)
		ids := dc.putDeadLetters(storage.deadLetters.Store)
		c.group.Go(func() { dc.replay(api.Pick{IDs: ids[:1]}) })
		c.waitFor("one sink has the record", func(api.Status) bool { return len(dc.got.snapshot()) == 1 })
		stop(ErrKilled)
		open.Store(true)

		c.addStorageNode(dir)
		for _, id := range slices.Backward(ids) {
			if result := dc.replay(api.Pick{IDs: []string{id}}); result.Letters != 1 {
				t.Fatalf("replayed %+v", result)
			}
		}
		dc.checkArrivedOnce(numDeadLetters)
	})
}
