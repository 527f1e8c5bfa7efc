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
	"weir/topology"
)

// rig runs roles with real inlets and outlets, which pipes link.
type rig struct {
	tb     testing.TB
	ctx    context.Context
	group  sync.WaitGroup
	budget *stream.Budget
	failed chan string // why the run stops
	keep   func(context.Context, stream.Letter) error

	mu      sync.Mutex
	got     map[string][]stream.Record // by port
	letters []stream.Letter
}

func newRig(tb testing.TB) *rig {
	ctx, cancel := context.WithCancel(tb.Context())
	r := &rig{tb: tb, ctx: ctx, budget: stream.NewBudget(0), failed: make(chan string, 1), got: make(map[string][]stream.Record)}
	r.keep = func(_ context.Context, l stream.Letter) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.letters = append(r.letters, l)
		return nil
	}
	tb.Cleanup(func() { cancel(); r.group.Wait() })
	return r
}

// outlet makes an outlet whose ports lead to inlets.
func (r *rig) outlet(role string, to map[string]*stream.Inlet) *stream.Outlet {
	var edges []topology.Edge
	for port := range to {
		edges = append(edges, topology.Edge{From: role, Port: port, To: role + "-" + port})
	}
	o := stream.NewOutlet(stream.OutletConfig{
		Pipeline: "p", Role: role, Edges: edges, Budget: r.budget,
		Fail: func(reason string, exit int) { r.failed <- fmt.Sprintf("%s (exit %d)", reason, exit) },
	})
	for _, e := range edges {
		a, b := net.Pipe()
		hello := stream.Hello{Link: topology.Link{Pipeline: "p", Edge: e, From: "n", To: "n"}, Boot: 1, Generation: 1}
		r.group.Go(func() { _ = o.Serve(r.ctx, a, hello, nil) })
		r.group.Go(func() {
			if link, err := stream.Accept(b); err == nil {
				_ = to[e.Port].Serve(r.ctx, link, "n")
			}
		})
	}
	return o
}

func (r *rig) inlet(cfg stream.InletConfig) *stream.Inlet {
	cfg.Budget, cfg.HandlerLoops, cfg.Capacity = r.budget, 1, 256
	in := stream.NewInlet(cfg)
	r.group.Go(func() { _ = in.Run(r.ctx) })
	return in
}

// sinks returns an inlet for each port, which keeps what it gets.
func (r *rig) sinks(ports ...string) map[string]*stream.Inlet {
	sinks := make(map[string]*stream.Inlet)
	for _, port := range ports {
		sinks[port] = r.inlet(stream.InletConfig{Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
			r.mu.Lock()
			defer r.mu.Unlock()
			rec.Body, rec.Key, rec.Header = slices.Clone(rec.Body), slices.Clone(rec.Key), maps.Clone(rec.Header)
			r.got[port] = append(r.got[port], rec)
			return nil
		})})
	}
	return sinks
}

// step returns the inlet of a step whose ports lead to inlets.
func (r *rig) step(cfg Config, to map[string]*stream.Inlet) *stream.Inlet {
	r.tb.Helper()
	h, err := New(cfg)
	if err != nil {
		r.tb.Fatal(err)
	}
	return r.inlet(stream.InletConfig{Role: cfg.Role, Handler: h, Outlet: r.outlet(cfg.Role, to), Dead: r.keep})
}

// plain is the ports of a role that has only the plain edge.
func plain(to *stream.Inlet) map[string]*stream.Inlet { return map[string]*stream.Inlet{"": to} }

// feed gives records to an inlet, n times over. It returns "" when all are acked, or else why the run has stopped.
func (r *rig) feed(to *stream.Inlet, n int, records ...stream.Out) string {
	source := stream.NewSource(stream.SourceConfig{
		ID: 1, Gen: 1, Reader: &reader{records: records, n: n * len(records)}, Outlet: r.outlet("tap", plain(to)), Budget: r.budget,
	})
	done := make(chan error, 1)
	r.group.Go(func() { done <- source.Run(r.ctx, r.ctx) })
	select {
	case err := <-done:
		if err != nil {
			return err.Error()
		}
		return ""
	case reason := <-r.failed:
		return reason
	}
}

// run gives records to an inlet, and returns when all are acked.
func (r *rig) run(to *stream.Inlet, records ...stream.Out) {
	r.tb.Helper()
	if reason := r.feed(to, 1, records...); reason != "" {
		r.tb.Fatal(reason)
	}
}

// bodies returns those of the records that have left by a port.
func (r *rig) bodies(port string) (bodies []string) {
	for _, rec := range r.got[port] {
		bodies = append(bodies, string(rec.Body))
	}
	return bodies
}

// dead lists the letters as "body | reason", sorted.
func (r *rig) dead() (letters []string) {
	for _, l := range r.letters {
		letters = append(letters, fmt.Sprintf("%s | %s", l.Record.Body, l.Reason))
	}
	slices.Sort(letters)
	return letters
}

// block is a record of lines that begins at a place; "": at no known one.
func block(at string, lines ...string) stream.Out {
	out := stream.Out{Body: []byte(strings.Join(lines, "\n"))}
	if at != "" {
		out.Header = map[string]string{stream.HeaderAt: at}
	}
	return out
}

// reader reads n records, from its list in turn.
type reader struct {
	records []stream.Out
	n, at   int
}

func (r *reader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.at == r.n {
		return stream.Out{}, nil, io.EOF
	}
	r.at++
	return r.records[(r.at-1)%len(r.records)], nil, nil
}

func (r *reader) Done(stream.Position, error) {}
func (r *reader) Close() error                { return nil }
