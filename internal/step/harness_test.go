package step

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/receive"
	"weir/stream/send"
	"weir/topology"
)

// testHarness runs steps between real inlets and outlets that are connected by in-memory pipes. It collects the output
// records and dead letters.
type testHarness struct {
	tb              testing.TB
	ctx             context.Context
	group           sync.WaitGroup
	budget          *datapath.Budget
	failed          chan string // receives the reason when the run fails
	storeDeadLetter func(context.Context, stream.Letter) error

	mu          sync.Mutex
	received    map[string][]stream.Record // by port
	deadLetters []stream.Letter
}

func newTestHarness(tb testing.TB) *testHarness {
	ctx, cancel := context.WithCancel(tb.Context())
	h := &testHarness{tb: tb, ctx: ctx, budget: datapath.NewBudget(0), failed: make(chan string, 1), received: make(map[string][]stream.Record)}
	h.storeDeadLetter = func(_ context.Context, l stream.Letter) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.deadLetters = append(h.deadLetters, l)
		return nil
	}
	tb.Cleanup(func() { cancel(); h.group.Wait() })
	return h
}

// newOutlet creates an outlet whose ports are linked to the given inlets.
func (h *testHarness) newOutlet(role string, to map[string]*receive.Inlet) *send.Outlet {
	var edges []topology.Edge
	for port := range to {
		edges = append(edges, topology.Edge{From: role, Port: port, To: role + "-" + port})
	}
	o := send.NewOutlet(send.OutletConfig{
		Pipeline: "p", Role: role, Edges: edges, Budget: h.budget,
		Fail: func(_, reason string, exit int) { h.failed <- fmt.Sprintf("%s (exit %d)", reason, exit) },
	})
	for _, e := range edges {
		a, b := net.Pipe()
		hello := datapath.Hello{Link: topology.Link{Pipeline: "p", Edge: e, From: "n", To: "n"}, Boot: 1, Generation: 1}
		h.group.Go(func() { _ = o.Serve(h.ctx, a, hello, nil) })
		h.group.Go(func() {
			if link, err := receive.Accept(b); err == nil {
				_ = to[e.Port].Serve(h.ctx, link, "n")
			}
		})
	}
	return o
}

func (h *testHarness) startInlet(cfg receive.InletConfig) *receive.Inlet {
	cfg.Budget, cfg.HandlerLoops, cfg.Capacity = h.budget, 1, 256
	in := receive.NewInlet(cfg)
	h.group.Go(func() { _ = in.Run(h.ctx) })
	return in
}

// startSinks returns an inlet for each port. The inlets store their records in h.received.
func (h *testHarness) startSinks(ports ...string) map[string]*receive.Inlet {
	sinks := make(map[string]*receive.Inlet)
	for _, port := range ports {
		sinks[port] = h.startInlet(receive.InletConfig{Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
			h.mu.Lock()
			defer h.mu.Unlock()
			rec.Body, rec.Key, rec.Header = slices.Clone(rec.Body), slices.Clone(rec.Key), maps.Clone(rec.Header)
			h.received[port] = append(h.received[port], rec)
			return nil
		})})
	}
	return sinks
}

// startStep runs a step whose ports are linked to the given inlets, and returns the step's own inlet.
func (h *testHarness) startStep(cfg Config, to map[string]*receive.Inlet) *receive.Inlet {
	h.tb.Helper()
	handler, err := New(cfg)
	if err != nil {
		h.tb.Fatal(err)
	}
	return h.startInlet(receive.InletConfig{Role: cfg.Role, Handler: handler, Outlet: h.newOutlet(cfg.Role, to), Dead: h.storeDeadLetter})
}

// defaultPortOnly returns the port map of a role that has only an edge on its default (unnamed) port.
func defaultPortOnly(to *receive.Inlet) map[string]*receive.Inlet {
	return map[string]*receive.Inlet{"": to}
}

// feed sends the records to an inlet n times. It returns "" once all are acked, or else the reason why the run failed.
func (h *testHarness) feed(to *receive.Inlet, n int, records ...stream.Out) string {
	source := send.NewSource(send.SourceConfig{
		ID: 1, Gen: 1, Reader: &cyclingReader{records: records, n: n * len(records)}, Outlet: h.newOutlet("tap", defaultPortOnly(to)), Budget: h.budget,
	})
	done := make(chan error, 1)
	h.group.Go(func() { done <- source.Run(h.ctx, h.ctx) })
	select {
	case err := <-done:
		if err != nil {
			return err.Error()
		}
		return ""
	case reason := <-h.failed:
		return reason
	}
}

// run sends the records to an inlet, and waits until all are acked.
func (h *testHarness) run(to *receive.Inlet, records ...stream.Out) {
	h.tb.Helper()
	if reason := h.feed(to, 1, records...); reason != "" {
		h.tb.Fatal(reason)
	}
}

// bodies returns the bodies of the records that were emitted on a port.
func (h *testHarness) bodies(port string) (bodies []string) {
	for _, rec := range h.received[port] {
		bodies = append(bodies, string(rec.Body))
	}
	return bodies
}

// deadLetterSummaries returns the dead letters as sorted strings of the form "body | reason".
func (h *testHarness) deadLetterSummaries() (letters []string) {
	for _, l := range h.deadLetters {
		letters = append(letters, fmt.Sprintf("%s | %s", l.Record.Body, l.Reason))
	}
	slices.Sort(letters)
	return letters
}

// newBlock returns a record of the given lines. position is its stream.HeaderAt, or "" for unknown line numbers.
func newBlock(position string, lines ...string) stream.Out {
	out := stream.Out{Body: []byte(strings.Join(lines, "\n"))}
	if position != "" {
		out.Header = map[string]string{stream.HeaderAt: position}
	}
	return out
}

// cyclingReader is a tap reader that returns n records, cycling through its list.
type cyclingReader struct {
	records []stream.Out
	n, next int
}

func (r *cyclingReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.next == r.n {
		return stream.Out{}, nil, io.EOF
	}
	r.next++
	return r.records[(r.next-1)%len(r.records)], nil, nil
}

func (r *cyclingReader) Done(stream.Position, error) {}
func (r *cyclingReader) Close() error                { return nil }
