package stream

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
	"weir/topology"
)

// ward is a tap, and several nodes of one role, in virtual time. It reopens links and moves slots as a cluster does.
type ward struct {
	*rig
	edge   topology.Edge
	out    *Outlet
	budget *Budget
	dead   graves
	keyed  bool
	size   int
	inlets []*Inlet // by node

	mu       sync.Mutex
	runs     map[int]int // by record
	done     []int
	findings []health.Finding
	away     map[topology.NodeID]bool // These nodes own no slots.
}

func wardNode(i int) topology.NodeID { return topology.NodeID(fmt.Sprint("w", i)) }

func newWard(t *testing.T, size int, keyed bool) *ward {
	w := &ward{rig: newRig(t), edge: topology.Edge{From: "tap", To: "work"}, budget: NewBudget(0), keyed: keyed, size: size,
		runs: make(map[int]int), away: make(map[topology.NodeID]bool)}
	t.Cleanup(func() {
		w.stop()
		w.out.Close()
	})
	w.out = NewOutlet(OutletConfig{Pipeline: "p", Role: "tap", Budget: w.budget, OnHealth: w.found,
		Fail: func(reason string, _ int) { w.failed <- reason }})
	w.route("", false)
	w.out.Revise([]topology.Edge{w.edge}, "")
	for range size {
		w.out.Want(w.edge)
	}
	return w
}

func (w *ward) found(_ topology.Edge, f health.Finding) {
	if f.Cause == health.CauseSlow {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.findings = append(w.findings, f)
	if f.Move {
		consensus := time.Duration(len(w.findings)) * time.Millisecond // Each change has a moment of its own.
		go func() {
			if wait.Sleep(w.ctx, consensus) == nil {
				w.route(topology.NodeID(f.Node), true)
			}
			if wait.Sleep(w.ctx, time.Second<<min(f.Times, 4)) == nil {
				w.route(topology.NodeID(f.Node), false)
			}
		}()
	}
}

// route takes a node's slots away, or gives them back.
func (w *ward) route(node topology.NodeID, away bool) {
	if !w.keyed {
		return
	}
	owners := new(topology.Owners)
	w.mu.Lock()
	w.away[node] = away
	for slot := range owners {
		for k := range w.size {
			owners[slot] = wardNode((slot + k) % w.size)
			if !w.away[owners[slot]] {
				break
			}
		}
	}
	w.mu.Unlock()
	w.out.Route(map[topology.Edge]topology.Route{w.edge: {Key: topology.Key{Kind: topology.KeyLine}, Owners: owners}})
}

// join links a node until the test ends. The nodes come 10 ms apart.
func (w *ward) join(i int, in *Inlet) {
	w.inlets = append(w.inlets, in)
	w.group.Go(func() {
		for pause := time.Duration(i) * 10 * time.Millisecond; wait.Sleep(w.ctx, pause) == nil; pause = 100 * time.Millisecond {
			<-w.linkOf("n0", w.out, w.edge, in, wardNode(i)).drained
		}
	})
}

// workers starts nodes that take 20 ms for a record, and fail within 1 ms.
func (w *ward) workers(attempts int, fault func(node, record int) error) {
	for i := range w.size {
		work := Each(func(ctx context.Context, r Record, _ Emitter) error {
			n := numberOf(string(r.Body))
			time.Sleep(time.Millisecond)
			w.mu.Lock()
			w.runs[n]++
			err := fault(i, n)
			if err == nil {
				w.done = append(w.done, n)
			}
			w.mu.Unlock()
			if err != nil {
				return err
			}
			return wait.Sleep(ctx, 19*time.Millisecond)
		})
		w.join(i, w.inlet(InletConfig{Role: "work", Handler: work, Capacity: 1, Attempts: attempts, Backoff: Backoff{}.OrDefault(),
			Dead: w.dead.Dead}))
	}
}

// wardSink is a sink whose writes take 10 ms once store has returned.
type wardSink struct {
	memory
	w     *ward
	store func(context.Context) error
}

func (s *wardSink) Write(ctx context.Context, rs []Record, _ Seen) error {
	if err := s.store(ctx); err != nil {
		return err
	}
	time.Sleep(10 * time.Millisecond)
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	for _, r := range rs {
		s.w.done = append(s.w.done, numberOf(string(r.Body)))
	}
	return nil
}

func (w *ward) sinks(store func(ctx context.Context, node int) error) {
	for i := range w.size {
		in, _ := w.sink("work", &wardSink{w: w, store: func(ctx context.Context) error { return store(ctx, i) }})
		w.join(i, in)
	}
}

// run sends records, and ends all nodes. It returns how long that took, and why the run has stopped if it has.
func (w *ward) run(input Reader) (took time.Duration, stopped string) {
	w.t.Helper()
	defer w.out.Close()
	defer w.stop()
	began := time.Now()
	_, done := w.source(w.out, w.budget, input)
	select {
	case err := <-done:
		if err != nil {
			w.t.Fatal(err)
		}
	case stopped = <-w.failed:
	case <-time.After(20 * time.Minute):
		st := w.out.Stats()[0]
		w.t.Fatalf("it hangs with %d records in flight: %+v", st.Inflight, st.Sick)
	}
	return time.Since(began), stopped
}

// takenOut lists the nodes that were ever out.
func (w *ward) takenOut() string {
	var nodes []string
	for _, f := range w.findings {
		nodes = append(nodes, f.Node)
	}
	slices.Sort(nodes)
	return strings.Join(slices.Compact(nodes), " ")
}

// dripping is numbers that come at intervals.
type dripping struct {
	numbers
	every time.Duration
}

func (r *dripping) Next(ctx context.Context) (Out, Position, error) {
	if err := wait.Sleep(ctx, r.every); err != nil {
		return Out{}, nil, err
	}
	return r.numbers.Next(ctx)
}
