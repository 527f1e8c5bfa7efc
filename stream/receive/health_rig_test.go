package receive

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

// healthRig runs a tap and several nodes of one role in virtual time. It reopens links and moves slots as a cluster
// would.
type healthRig struct {
	*testRig
	edge   topology.Edge
	out    *send.Outlet
	budget *datapath.Budget
	dead   deadLetterStore
	keyed  bool
	size   int
	inlets []*Inlet // by node

	mu       sync.Mutex
	runs     map[int]int // number of calls, by record
	done     []int
	findings []health.Finding
	slotless map[topology.NodeID]bool // nodes that own no slots
}

func healthNodeID(i int) topology.NodeID { return topology.NodeID(fmt.Sprint("w", i)) }

func newHealthRig(t *testing.T, size int, keyed bool) *healthRig {
	hr := &healthRig{testRig: newTestRig(t), edge: topology.Edge{From: "tap", To: "work"}, budget: datapath.NewBudget(0), keyed: keyed, size: size,
		runs: make(map[int]int), slotless: make(map[topology.NodeID]bool)}
	t.Cleanup(func() {
		hr.stop()
		hr.out.Close()
	})
	hr.out = send.NewOutlet(send.OutletConfig{Pipeline: "p", Role: "tap", Budget: hr.budget, OnHealth: hr.onFinding,
		Fail: func(_, reason string, _ int) { hr.failed <- reason }})
	hr.reassignSlots("", false)
	hr.out.Revise([]topology.Edge{hr.edge}, "")
	for range size {
		hr.out.Want(hr.edge)
	}
	return hr
}

func (hr *healthRig) onFinding(_ topology.Edge, f health.Finding) {
	if f.Cause == health.CauseSlow {
		return
	}
	hr.mu.Lock()
	defer hr.mu.Unlock()
	hr.findings = append(hr.findings, f)
	if f.Move {
		consensus := time.Duration(len(hr.findings)) * time.Millisecond // each change takes effect at a different time
		go func() {
			if wait.Sleep(hr.ctx, consensus) == nil {
				hr.reassignSlots(topology.NodeID(f.Node), true)
			}
			if wait.Sleep(hr.ctx, time.Second<<min(f.Times, 4)) == nil {
				hr.reassignSlots(topology.NodeID(f.Node), false)
			}
		}()
	}
}

// reassignSlots takes a node's slots away, or gives them back.
func (hr *healthRig) reassignSlots(node topology.NodeID, remove bool) {
	if !hr.keyed {
		return
	}
	owners := new(topology.Owners)
	hr.mu.Lock()
	hr.slotless[node] = remove
	for slot := range owners {
		for k := range hr.size {
			owners[slot] = healthNodeID((slot + k) % hr.size)
			if !hr.slotless[owners[slot]] {
				break
			}
		}
	}
	hr.mu.Unlock()
	hr.out.Route(map[topology.Edge]topology.Route{hr.edge: {Key: topology.Key{Kind: topology.KeyLine}, Owners: owners}})
}

// linkNode keeps a node linked until the test ends. The nodes connect 10 ms apart.
func (hr *healthRig) linkNode(i int, in *Inlet) {
	hr.inlets = append(hr.inlets, in)
	hr.group.Go(func() {
		for pause := time.Duration(i) * 10 * time.Millisecond; wait.Sleep(hr.ctx, pause) == nil; pause = 100 * time.Millisecond {
			<-hr.linkOf("n0", hr.out, hr.edge, in, healthNodeID(i)).drained
		}
	})
}

// startWorkers starts nodes that take 20 ms to handle a record, and at most 1 ms to fail one.
func (hr *healthRig) startWorkers(attempts int, fault func(node, record int) error) {
	for i := range hr.size {
		work := stream.Each(func(ctx context.Context, r stream.Record, _ stream.Emitter) error {
			n := numberOf(string(r.Body))
			time.Sleep(time.Millisecond)
			hr.mu.Lock()
			hr.runs[n]++
			err := fault(i, n)
			if err == nil {
				hr.done = append(hr.done, n)
			}
			hr.mu.Unlock()
			if err != nil {
				return err
			}
			return wait.Sleep(ctx, 19*time.Millisecond)
		})
		hr.linkNode(i, hr.inlet(InletConfig{Role: "work", Handler: work, Capacity: 1, Attempts: attempts, Backoff: stream.Backoff{}.OrDefault(),
			Dead: hr.dead.Dead}))
	}
}

// healthSink is a sink whose writes take 10 ms after store has returned.
type healthSink struct {
	memorySink
	rig   *healthRig
	store func(context.Context) error
}

func (s *healthSink) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	if err := s.store(ctx); err != nil {
		return err
	}
	time.Sleep(10 * time.Millisecond)
	s.rig.mu.Lock()
	defer s.rig.mu.Unlock()
	for _, r := range rs {
		s.rig.done = append(s.rig.done, numberOf(string(r.Body)))
	}
	return nil
}

func (hr *healthRig) startSinks(store func(ctx context.Context, node int) error) {
	for i := range hr.size {
		in, _ := hr.sink("work", &healthSink{rig: hr, store: func(ctx context.Context) error { return store(ctx, i) }})
		hr.linkNode(i, in)
	}
}

// run sends the input, and then stops all nodes. It returns how long that took, and the reason if the run was stopped
// early.
func (hr *healthRig) run(input stream.Reader) (took time.Duration, stopped string) {
	hr.t.Helper()
	defer hr.out.Close()
	defer hr.stop()
	began := time.Now()
	_, done := hr.source(hr.out, hr.budget, input)
	select {
	case err := <-done:
		if err != nil {
			hr.t.Fatal(err)
		}
	case stopped = <-hr.failed:
	case <-time.After(20 * time.Minute):
		st := hr.out.Stats()[0]
		hr.t.Fatalf("it hangs with %d records in flight: %+v", st.Inflight, st.Unhealthy)
	}
	return time.Since(began), stopped
}

// ejectedNodes lists the nodes that were ejected at any time.
func (hr *healthRig) ejectedNodes() string {
	var nodes []string
	for _, f := range hr.findings {
		nodes = append(nodes, f.Node)
	}
	slices.Sort(nodes)
	return strings.Join(slices.Compact(nodes), " ")
}

// intervalReader is a numberedReader that returns records at a fixed interval.
type intervalReader struct {
	numberedReader
	interval time.Duration
}

func (r *intervalReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if err := wait.Sleep(ctx, r.interval); err != nil {
		return stream.Out{}, nil, err
	}
	return r.numberedReader.Next(ctx)
}
