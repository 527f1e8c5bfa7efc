package receive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/internal/record/takeover"
	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// stealScenario is a role with several nodes that sleep for each line. It runs between a tap and a role that does not
// drop duplicates.
type stealScenario struct {
	cfg          InletConfig
	lineTimes    []time.Duration // for each node, in milliseconds
	lines, block int
	tapMemory    int64
	waits        map[int]string                    // the result of Waits, by node
	concurrent   bool                              // each node works on all its records concurrently
	before       func(node int, line string) error // may be nil
	during       func(links []*testLink)           // may be nil

	took    time.Duration
	started atomic.Int64 // lines whose processing has started
	outputs map[stream.ID]string
	stats   datapath.EdgeStats
}

// scenarioNode is the handler of one node.
type scenarioNode struct {
	*stealScenario
	node     int
	process  chan struct{}
	inFlight atomic.Int32
}

func (n *scenarioNode) Hungry() bool { return n.concurrent || n.inFlight.Load() < 2 }

func (n *scenarioNode) Waits() string { return n.waits[n.node] }

func (n *scenarioNode) Handle(ctx context.Context, b *stream.Batch) error {
	n.inFlight.Add(1)
	defer n.inFlight.Add(-1)
	if !n.concurrent {
		n.process <- struct{}{}
		defer func() { <-n.process }()
	}
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		for line := range strings.SplitSeq(string(r.Body), "\n") {
			n.started.Add(1)
			if n.before != nil {
				if err := n.before(n.node, line); err != nil {
					return err
				}
			}
			_ = wait.Sleep(ctx, n.lineTimes[n.node]*time.Millisecond) // a call that has lost to a helper still emits
		}
		return e.Emit(ctx, stream.Out{Body: bytes.ToUpper(r.Body)})
	}).Handle(ctx, b)
}

// scenarioReader reads numbered lines in blocks.
type scenarioReader struct {
	numberedReader
	size int
}

func (r *scenarioReader) Next(context.Context) (stream.Out, stream.Position, error) {
	var lines []string
	for ; r.at < r.n && len(lines) < r.size; r.at++ {
		lines = append(lines, fmt.Sprint("line ", r.at))
	}
	if lines == nil {
		return stream.Out{}, nil, io.EOF
	}
	return stream.Out{Body: []byte(strings.Join(lines, "\n"))}, stream.Position("p"), nil
}

// run runs the scenario, and fails the test unless each line arrives exactly once.
func (c *stealScenario) run(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		defer r.stop()
		var mu sync.Mutex
		arrived := 0
		c.outputs = make(map[stream.ID]string)
		end := r.inlet(InletConfig{Role: "end", Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
			mu.Lock()
			defer mu.Unlock()
			if _, twice := c.outputs[rec.ID]; !twice || c.during == nil { // a closed link may cause a duplicate
				arrived += int(rec.LineCount())
			}
			c.outputs[rec.ID] = string(rec.Body)
			return nil
		})})
		b := datapath.NewBudget(0)
		tapBudget := datapath.NewBudget(c.tapMemory)
		tap := r.outlet("tap", tapBudget, "", "work")
		var links []*testLink
		for i := range c.lineTimes {
			id, cfg := topology.NodeID(fmt.Sprint("w", i)), c.cfg
			cfg.Role = "work"
			cfg.Handler = &scenarioNode{stealScenario: c, node: i, process: make(chan struct{}, 1)}
			cfg.Outlet = r.outlet("work", b, "", "end")
			in := r.inlet(cfg)
			in.Share(len(c.lineTimes) > 1)
			r.linkFrom(id, cfg.Outlet, "work", "end", end, "end")
			links = append(links, r.link(tap, "tap", "work", in, id))
			synctest.Wait()
		}
		began := time.Now()
		_, done := r.source(tap, tapBudget, &scenarioReader{numberedReader{n: c.lines}, max(c.block, 1)})
		if c.during != nil {
			c.during(links)
		}
		select {
		case err := <-done:
			if err != nil {
				t.Fatal(err)
			}
		case reason := <-r.failed:
			t.Fatal(reason)
		case <-time.After(10 * time.Minute):
			t.Fatal("the batch does not end")
		}
		c.took = time.Since(began)
		time.Sleep(time.Minute) // a late result would have arrived by then
		c.stats = tap.Stats()[0]
		mu.Lock()
		defer mu.Unlock()
		held := b.Held() + tapBudget.Held() + stolenBytes(tapBudget)
		if arrived != c.lines || held != 0 || c.stats.Deliveries != c.stats.Records+c.stats.Redelivered {
			t.Errorf("%d of %d lines arrived, and %d bytes are held: %+v", arrived, c.lines, held, c.stats)
		}
	})
}

// checkSameAsSingleNode fails the test unless a single node produces the same IDs and bodies.
func (c *stealScenario) checkSameAsSingleNode(t *testing.T) {
	alone := stealScenario{cfg: c.cfg, lineTimes: []time.Duration{0}, lines: c.lines, block: c.block}
	if alone.run(t); !maps.Equal(c.outputs, alone.outputs) {
		t.Error("the outputs differ from those of one node")
	}
}

var (
	lineModeConfig  = InletConfig{Capacity: 64, Procs: 1, HandlerLoops: 1, Sharing: datapath.Sharing{Lines: true}}
	eachModeConfig  = InletConfig{Capacity: 1, Procs: 1}
	frameModeConfig = InletConfig{Capacity: 64, Procs: 1}
)

func TestWorkFollowsSpeed(t *testing.T) {
	tier.Slow(t)
	for mode, cfg := range map[string]InletConfig{"line": lineModeConfig, "blocks": lineModeConfig, "each": eachModeConfig, "frame": frameModeConfig} {
		for _, want := range []struct {
			pauses  []time.Duration
			lines   int
			seconds float64
		}{
			{[]time.Duration{30, 10, 10, 10}, 2100, 7 * 1.2},
			{[]time.Duration{300, 10, 10, 10}, 2100, 7 * 1.2},
			{[]time.Duration{3000, 10, 10, 10}, 2100, 7 * 1.2},
			{[]time.Duration{40, 20, 10}, 1050, 6 * 1.15},
			{[]time.Duration{200, 200, 200, 200}, 200, 10 * 1.15},
		} {
			t.Run(fmt.Sprintf("%s %d", mode, want.pauses), func(t *testing.T) {
				c := stealScenario{cfg: cfg, lineTimes: want.pauses, lines: want.lines}
				if mode == "blocks" {
					c.block = 400
					defer c.checkSameAsSingleNode(t)
				}
				c.run(t)
				if c.took.Seconds() > want.seconds || c.started.Load() != int64(c.lines) || c.stats.Redelivered > 0 {
					t.Errorf("it took %v, began %d lines, and redelivered %d", c.took, c.started.Load(), c.stats.Redelivered)
				}
			})
		}
	}
}

func TestConcurrentProgramGetsItsWindow(t *testing.T) {
	c := stealScenario{cfg: frameModeConfig, lineTimes: []time.Duration{5000, 5000}, lines: 256, concurrent: true}
	if c.run(t); c.took > 11*time.Second {
		t.Errorf("two rounds of 5 s took %v", c.took)
	}
}

// After a recall, a node gets no records until its next response. If a recall took the queue of a program that is about
// to read it, that program would run below its capacity for an entire round. TestConcurrentProgramGetsItsWindow hits
// such a recall only by chance.
func TestRecallSparesProgramWithFreeCapacity(t *testing.T) {
	for name, full := range map[string]bool{"free capacity": false, "full": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTestRig(t)
				defer r.stop()
				b := datapath.NewBudget(0)
				cfg := frameModeConfig
				cfg.Role = "work"
				cfg.Outlet = r.outlet("work", b, "", "end")
				cfg.Handler = &scenarioNode{stealScenario: &stealScenario{lineTimes: []time.Duration{60_000}, concurrent: true}}
				in := r.inlet(cfg)
				in.Share(true)
				tap := r.outlet("tap", b, "", "work")
				r.link(tap, "tap", "work", in, "w0")
				r.source(tap, b, &numberedReader{n: 256})

				// recall does nothing until records are queued for a program that works on many concurrently, and that
				// is at its capacity exactly if full is set.
				var returned bool
				recall := func() bool {
					in.mu.Lock()
					defer in.mu.Unlock()
					if len(in.queue) == 0 || in.pool.BusyRecords < cfg.Capacity/8 || (in.pool.BusyRecords == cfg.Capacity) != full {
						return false
					}
					in.stealer.returnQueued(in.queue[0].receiver, 0)
					returned = len(in.queue) == 0
					return true
				}
				for deadline := time.Now().Add(time.Minute); !recall(); synctest.Wait() {
					if time.Now().After(deadline) {
						t.Fatal("no records wait for the program")
					}
					time.Sleep(backlogCheckInterval)
				}
				if returned != full {
					t.Errorf("the recall has returned the queue: %t, want %t", returned, full)
				}
			})
		})
	}
}

func TestSlowNodeIsReported(t *testing.T) {
	c := stealScenario{cfg: lineModeConfig, lineTimes: []time.Duration{300, 10, 10}, lines: 2000}
	c.run(t)
	if sick := c.stats.Unhealthy; len(sick) != 1 || sick[0].Node != "w0" || sick[0].Cause != health.CauseSlow {
		t.Errorf("findings: %+v", sick)
	}
	varied := stealScenario{cfg: lineModeConfig, lineTimes: []time.Duration{10, 10, 10}, lines: 2000, before: func(_ int, line string) error {
		if strings.Contains(line, "77") {
			time.Sleep(time.Second)
		}
		return nil
	}}
	if varied.run(t); len(varied.stats.Unhealthy) > 0 {
		t.Errorf("findings with costly records: %+v", varied.stats.Unhealthy)
	}
}

// A node that is loading returns its records after a while. That is neither a failure nor a redelivery.
func TestLoadingNodeHoldsNoRecord(t *testing.T) {
	c := stealScenario{cfg: eachModeConfig, lineTimes: []time.Duration{100, 100}, lines: 40}
	c.before = func(node int, _ string) error {
		if node == 0 {
			return nil
		}
		time.Sleep(500 * time.Millisecond) // virtual time
		return stream.Retry(0, takeover.ErrLoading)
	}
	if c.run(t); c.took > 5*time.Second || c.stats.Redelivered > 0 {
		t.Errorf("it took %v, with %d redeliveries; want at most 5s, and none", c.took, c.stats.Redelivered)
	}
}

func TestSpeculationUsesFirstResult(t *testing.T) {
	for name, c := range map[string]*stealScenario{
		"the helper is first": {cfg: eachModeConfig, lineTimes: []time.Duration{30_000, 10}, lines: 20},
		"a line of a block":   {cfg: lineModeConfig, lineTimes: []time.Duration{30_000, 10}, lines: 20, block: 10},
		"the owner is first":  {cfg: eachModeConfig, lineTimes: []time.Duration{900, 900}, lines: 1},
		"both at once":        {cfg: eachModeConfig, lineTimes: []time.Duration{900, 650}, lines: 1},
	} {
		t.Run(name, func(t *testing.T) {
			c.cfg.Sharing.Speculate = true
			if c.run(t); c.took > time.Second || c.started.Load() <= int64(c.lines) {
				t.Errorf("it took %v, and began %d lines", c.took, c.started.Load())
			}
			c.checkSameAsSingleNode(t)
		})
	}
}

func TestStolenTasksUnderFaults(t *testing.T) {
	cut := func(node int) func([]*testLink) {
		return func(links []*testLink) {
			time.Sleep(333 * time.Millisecond)
			links[node].sever()
		}
	}
	poisons := func(bad int) func(int, string) error {
		return func(node int, _ string) error {
			if node == bad {
				return stream.Poison(errors.New("broken"))
			}
			return nil
		}
	}
	for name, c := range map[string]*stealScenario{
		"the owner is lost": {during: cut(0)},
		"a helper is lost":  {during: cut(1)},
		"the owner fails":   {before: poisons(0)},
		"a helper fails":    {before: poisons(1)},
	} {
		t.Run(name, func(t *testing.T) {
			c.cfg = lineModeConfig
			c.lineTimes = []time.Duration{10, 10, 10}
			c.lines = 300
			c.block = 300
			if c.run(t); c.took > 5*time.Second {
				t.Errorf("it took %v", c.took)
			}
			c.checkSameAsSingleNode(t)
		})
	}
}

func TestStolenTasksAreBoundedByMemory(t *testing.T) {
	const little = 16 << 10 // the block is more than half this size
	for name, c := range map[string]struct{ tap, workers, begun int64 }{
		"enough":        {0, 0, 2000},
		"at the sender": {little, 0, 1000},
		"at the helper": {0, little, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			w := stealScenario{cfg: eachModeConfig, lineTimes: []time.Duration{10, 10}, lines: 1000, block: 1000, tapMemory: c.tap}
			w.cfg.Sharing.Speculate = true
			w.cfg.Budget = datapath.NewBudget(c.workers)
			if w.run(t); w.started.Load() != c.begun || stolenBytes(w.cfg.Budget) != 0 {
				t.Errorf("it began %d lines, and %d bytes are still lent", w.started.Load(), stolenBytes(w.cfg.Budget))
			}
		})
	}
}

func TestBrokenHelperCausesLittleDelay(t *testing.T) {
	for name, want := range map[string]struct {
		waits       string
		stolenTasks int64
	}{"it hangs": {"", 1}, "its program waits for a restart": {"exit 1", 0}} {
		t.Run(name, func(t *testing.T) {
			var loans atomic.Int64
			c := stealScenario{cfg: lineModeConfig, lineTimes: []time.Duration{100, 100}, lines: 300, block: 300, waits: map[int]string{1: want.waits}}
			c.before = func(node int, _ string) error {
				if node == 0 {
					return nil
				}
				loans.Add(1)
				time.Sleep(5 * time.Second)
				return errors.New("no answer")
			}
			if c.run(t); loans.Load() != want.stolenTasks {
				t.Errorf("it got %d loans", loans.Load())
			}
		})
	}
}
