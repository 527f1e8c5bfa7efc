package stream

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
	"weir/internal/health"
	"weir/internal/tier"
	"weir/topology"
)

// crew is a role of several nodes that sleep for each line, between a tap and a role that drops no duplicates.
type crew struct {
	cfg          InletConfig
	pauses       []time.Duration // of each node, in milliseconds
	lines, block int
	tapMemory    int64
	waits        map[int]string                    // by node
	concurrent   bool                              // A node works on all that it has at once.
	before       func(node int, line string) error // It may be nil.
	during       func(links []*liveLink)           // It may be nil.

	took    time.Duration
	begun   atomic.Int64 // lines
	outputs map[ID]string
	stats   EdgeStats
}

// crewNode is the handler of one node.
type crewNode struct {
	*crew
	node    int
	process chan struct{}
	has     atomic.Int32
}

func (n *crewNode) Hungry() bool { return n.concurrent || n.has.Load() < 2 }

func (n *crewNode) Waits() string { return n.waits[n.node] }

func (n *crewNode) Handle(ctx context.Context, b *Batch) error {
	n.has.Add(1)
	defer n.has.Add(-1)
	if !n.concurrent {
		n.process <- struct{}{}
		defer func() { <-n.process }()
	}
	return Each(func(ctx context.Context, r Record, e Emitter) error {
		for line := range strings.SplitSeq(string(r.Body), "\n") {
			n.begun.Add(1)
			if n.before != nil {
				if err := n.before(n.node, line); err != nil {
					return err
				}
			}
			_ = wait.Sleep(ctx, n.pauses[n.node]*time.Millisecond) // One that is overtaken emits all the same.
		}
		return e.Emit(ctx, Out{Body: bytes.ToUpper(r.Body)})
	}).Handle(ctx, b)
}

// crewInput reads numbers in blocks.
type crewInput struct {
	numbers
	size int
}

func (r *crewInput) Next(context.Context) (Out, Position, error) {
	var lines []string
	for ; r.at < r.n && len(lines) < r.size; r.at++ {
		lines = append(lines, fmt.Sprint("line ", r.at))
	}
	if lines == nil {
		return Out{}, nil, io.EOF
	}
	return Out{Body: []byte(strings.Join(lines, "\n"))}, Position("p"), nil
}

// run fails unless each line arrives once.
func (c *crew) run(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		defer r.stop()
		var mu sync.Mutex
		arrived := 0
		c.outputs = make(map[ID]string)
		end := r.inlet(InletConfig{Role: "end", Handler: Each(func(_ context.Context, rec Record, _ Emitter) error {
			mu.Lock()
			defer mu.Unlock()
			if _, twice := c.outputs[rec.ID]; !twice || c.during == nil { // A link that ends may cause a duplicate.
				arrived += int(rec.lines())
			}
			c.outputs[rec.ID] = string(rec.Body)
			return nil
		})})
		b := NewBudget(0)
		tapBudget := NewBudget(c.tapMemory)
		tap := r.outlet("tap", tapBudget, "", "work")
		var links []*liveLink
		for i := range c.pauses {
			id, cfg := topology.NodeID(fmt.Sprint("w", i)), c.cfg
			cfg.Role = "work"
			cfg.Handler = &crewNode{crew: c, node: i, process: make(chan struct{}, 1)}
			cfg.Outlet = r.outlet("work", b, "", "end")
			in := r.inlet(cfg)
			in.Share(len(c.pauses) > 1)
			r.linkFrom(id, cfg.Outlet, "work", "end", end, "end")
			links = append(links, r.link(tap, "tap", "work", in, id))
			synctest.Wait()
		}
		began := time.Now()
		_, done := r.source(tap, tapBudget, &crewInput{numbers{n: c.lines}, max(c.block, 1)})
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
		time.Sleep(time.Minute) // A late result would have arrived by then.
		c.stats = tap.Stats()[0]
		mu.Lock()
		defer mu.Unlock()
		held := b.Held() + tapBudget.Held() + tapBudget.lent.Load()
		if arrived != c.lines || held != 0 || c.stats.Deliveries != c.stats.Records+c.stats.Redelivered {
			t.Errorf("%d of %d lines arrived, and %d bytes are held: %+v", arrived, c.lines, held, c.stats)
		}
	})
}

// sameAsAlone fails unless one node gives the same IDs and bodies.
func (c *crew) sameAsAlone(t *testing.T) {
	alone := crew{cfg: c.cfg, pauses: []time.Duration{0}, lines: c.lines, block: c.block}
	if alone.run(t); !maps.Equal(c.outputs, alone.outputs) {
		t.Error("the outputs differ from those of one node")
	}
}

var (
	likeLine  = InletConfig{Capacity: 64, Procs: 1, HandlerLoops: 1, Sharing: Sharing{Lines: true}}
	likeEach  = InletConfig{Capacity: 1, Procs: 1}
	likeFrame = InletConfig{Capacity: 64, Procs: 1}
)

func TestWorkFollowsSpeed(t *testing.T) {
	tier.Slow(t)
	for mode, cfg := range map[string]InletConfig{"line": likeLine, "blocks": likeLine, "each": likeEach, "frame": likeFrame} {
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
				c := crew{cfg: cfg, pauses: want.pauses, lines: want.lines}
				if mode == "blocks" {
					c.block = 400
					defer c.sameAsAlone(t)
				}
				c.run(t)
				if c.took.Seconds() > want.seconds || c.begun.Load() != int64(c.lines) || c.stats.Redelivered > 0 {
					t.Errorf("it took %v, began %d lines, and redelivered %d", c.took, c.begun.Load(), c.stats.Redelivered)
				}
			})
		}
	}
}

func TestConcurrentProgramGetsItsWindow(t *testing.T) {
	c := crew{cfg: likeFrame, pauses: []time.Duration{5000, 5000}, lines: 256, concurrent: true}
	if c.run(t); c.took > 11*time.Second {
		t.Errorf("two rounds of 5 s took %v", c.took)
	}
}

// A recall bars a node until its next answer. If it took the queue of a program that is about to read it, that program would work below
// its capacity for a whole round. TestConcurrentProgramGetsItsWindow meets such a recall only by chance.
func TestRecallSparesProgramWithFreeCapacity(t *testing.T) {
	for name, full := range map[string]bool{"free capacity": false, "full": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				defer r.stop()
				b := NewBudget(0)
				cfg := likeFrame
				cfg.Role = "work"
				cfg.Outlet = r.outlet("work", b, "", "end")
				cfg.Handler = &crewNode{crew: &crew{pauses: []time.Duration{60_000}, concurrent: true}}
				in := r.inlet(cfg)
				in.Share(true)
				tap := r.outlet("tap", b, "", "work")
				r.link(tap, "tap", "work", in, "w0")
				r.source(tap, b, &numbers{n: 256})

				// recall takes effect once records wait for a program that works on many, and is full or not.
				var returned bool
				recall := func() bool {
					in.mu.Lock()
					defer in.mu.Unlock()
					if len(in.queue) == 0 || in.pool.busy < cfg.Capacity/8 || (in.pool.busy == cfg.Capacity) != full {
						return false
					}
					in.share.giveBack(in.queue[0].r)
					returned = len(in.queue) == 0
					return true
				}
				for deadline := time.Now().Add(time.Minute); !recall(); synctest.Wait() {
					if time.Now().After(deadline) {
						t.Fatal("no records wait for the program")
					}
					time.Sleep(shareEvery)
				}
				if returned != full {
					t.Errorf("the recall has returned the queue: %t, want %t", returned, full)
				}
			})
		})
	}
}

func TestSlowNodeIsReported(t *testing.T) {
	c := crew{cfg: likeLine, pauses: []time.Duration{300, 10, 10}, lines: 2000}
	c.run(t)
	if sick := c.stats.Sick; len(sick) != 1 || sick[0].Node != "w0" || sick[0].Cause != health.CauseSlow {
		t.Errorf("findings: %+v", sick)
	}
	varied := crew{cfg: likeLine, pauses: []time.Duration{10, 10, 10}, lines: 2000, before: func(_ int, line string) error {
		if strings.Contains(line, "77") {
			time.Sleep(time.Second)
		}
		return nil
	}}
	if varied.run(t); len(varied.stats.Sick) > 0 {
		t.Errorf("findings with costly records: %+v", varied.stats.Sick)
	}
}

func TestFirstResultCounts(t *testing.T) {
	for name, c := range map[string]*crew{
		"the helper is first": {cfg: likeEach, pauses: []time.Duration{30_000, 10}, lines: 20},
		"a line of a block":   {cfg: likeLine, pauses: []time.Duration{30_000, 10}, lines: 20, block: 10},
		"the owner is first":  {cfg: likeEach, pauses: []time.Duration{900, 900}, lines: 1},
		"both at once":        {cfg: likeEach, pauses: []time.Duration{900, 650}, lines: 1},
	} {
		t.Run(name, func(t *testing.T) {
			c.cfg.Sharing.Speculate = true
			if c.run(t); c.took > time.Second || c.begun.Load() <= int64(c.lines) {
				t.Errorf("it took %v, and began %d lines", c.took, c.begun.Load())
			}
			c.sameAsAlone(t)
		})
	}
}

func TestLoansUnderFaults(t *testing.T) {
	cut := func(node int) func([]*liveLink) {
		return func(links []*liveLink) {
			time.Sleep(333 * time.Millisecond)
			links[node].cut()
		}
	}
	poisons := func(bad int) func(int, string) error {
		return func(node int, _ string) error {
			if node == bad {
				return Poison(errors.New("broken"))
			}
			return nil
		}
	}
	for name, c := range map[string]*crew{
		"the owner is lost": {during: cut(0)},
		"a helper is lost":  {during: cut(1)},
		"the owner fails":   {before: poisons(0)},
		"a helper fails":    {before: poisons(1)},
	} {
		t.Run(name, func(t *testing.T) {
			c.cfg = likeLine
			c.pauses = []time.Duration{10, 10, 10}
			c.lines = 300
			c.block = 300
			if c.run(t); c.took > 5*time.Second {
				t.Errorf("it took %v", c.took)
			}
			c.sameAsAlone(t)
		})
	}
}

func TestLoansAreBoundedByMemory(t *testing.T) {
	const little = 16 << 10 // The block has more than half as much.
	for name, c := range map[string]struct{ tap, workers, begun int64 }{
		"enough":        {0, 0, 2000},
		"at the sender": {little, 0, 1000},
		"at the helper": {0, little, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			w := crew{cfg: likeEach, pauses: []time.Duration{10, 10}, lines: 1000, block: 1000, tapMemory: c.tap}
			w.cfg.Sharing.Speculate = true
			w.cfg.Budget = NewBudget(c.workers)
			if w.run(t); w.begun.Load() != c.begun || w.cfg.Budget.lent.Load() != 0 {
				t.Errorf("it began %d lines, and %d bytes are still lent", w.begun.Load(), w.cfg.Budget.lent.Load())
			}
		})
	}
}

func TestBrokenHelperHoldsUpLittle(t *testing.T) {
	for name, want := range map[string]struct {
		waits string
		loans int64
	}{"it hangs": {"", 1}, "its program waits for a restart": {"exit 1", 0}} {
		t.Run(name, func(t *testing.T) {
			var loans atomic.Int64
			c := crew{cfg: likeLine, pauses: []time.Duration{100, 100}, lines: 300, block: 300, waits: map[int]string{1: want.waits}}
			c.before = func(node int, _ string) error {
				if node == 0 {
					return nil
				}
				loans.Add(1)
				time.Sleep(5 * time.Second)
				return errors.New("no answer")
			}
			if c.run(t); loans.Load() != want.loans {
				t.Errorf("it got %d loans", loans.Load())
			}
		})
	}
}
