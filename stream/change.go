package stream

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/topology"
)

// What may change while a role works: its edges, and whether it is paused.

// Revise replaces the edges, which all start at the outlet's role. Records that are on their way on an edge that is gone
// are still delivered, to another node of that edge where necessary. A lossy edge drops what is left of them after a second at most.
//
// Revise changes nothing, and reports false, if an edge that is in use would get another key, or turn lossy or back.
func (o *Outlet) Revise(edges []topology.Edge, send topology.Send) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, edge := range edges {
		if e := o.edgeLocked(edge); e != nil && e.held()+e.waiting > 0 && !e.follows(o.routes[edge]) {
			return false
		}
	}
	for _, e := range o.edges {
		e.closed, e.direct = true, false
	}
	if len(o.lossy) > 0 {
		o.alarm.scanLater(time.Now())
	}
	var ms lowWaters
	if len(o.edges) > 0 {
		ms = o.edges[0].lowWaters // the same for all
	}
	var ports []string
	o.open, o.lossy = nil, nil
	for _, edge := range edges {
		e := o.edgeLocked(edge)
		if e == nil {
			e = newOutEdge(o, edge)
			for m := range ms.all {
				e.lowWaters.note(m)
			}
			o.edges = append(o.edges, e)
		}
		e.open(o.routes[edge])
		e.branch = branchOf(edge, edges, send)
		o.open = append(o.open, e)
		if e.lossy != nil {
			o.lossy = append(o.lossy, e.lossy)
		}
		if !slices.Contains(ports, edge.Port) {
			ports = append(ports, edge.Port)
		}
	}
	o.send = send
	o.ports.Store(&ports)
	o.ways.Store(waysOf(o.open))
	o.wake()
	return true
}

// Closing returns the edges that Revise has taken away, and that still have records which must not be lost.
func (o *Outlet) Closing() (edges []topology.Edge) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		if e.closed && e.lossy == nil && e.held() > 0 {
			edges = append(edges, e.edge)
		}
	}
	return edges
}

// Route says where the records of keyed edges go from now on, and which edges have trails. It must know an edge before Revise opens it.
// The key of an open edge stays.
func (o *Outlet) Route(routes map[topology.Edge]topology.Route) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.routes = routes
	for _, e := range o.edges {
		route := routes[e.edge]
		if e.compress = route.Compress; route.Owners != nil && e.keyed != nil {
			e.keyed.owners = route.Owners
			e.keyed.reroute()
			e.health.review(time.Now())
			e.resume()
		}
	}
	o.wake()
}

// Close gives back the memory of all records that are not acked. The senders before this role keep their inputs, and send
// those again. Nobody may emit any more. The links keep their records until they end.
func (o *Outlet) Close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
	o.alarm.stop()
	ofLinks := int64(0)
	for _, e := range o.edges {
		if waited := len(e.plain.unassigned) + e.kept(); e.lossy != nil {
			e.lossy.lose(waited)
		} else {
			e.inflight += waited // as it was in the end
		}
		e.plain.unassigned, e.plain.nacked, e.plain.retries, e.quarantine.waiting, e.quarantine.pending = nil, nil, nil, nil, nil
		if e.keyed != nil {
			e.keyed.forget()
		}
		for _, s := range e.senders {
			ofLinks += s.pinned
		}
	}
	o.pin(ofLinks - o.pinned)
	o.closeStash()
}

// Pause stops the reading, or lets it go on. Records that were read are still delivered.
func (s *Source) Pause(on bool) { s.gate.shut(on) }

// gate blocks the goroutines that pass it while it is shut. The zero value is open.
type gate struct {
	closed atomic.Bool  // so that passing an open one costs next to nothing
	passed atomic.Int64 // It rises before the look at closed, so nothing passes unseen by who has shut the gate.

	mu   sync.Mutex
	open chan struct{} // closed when it opens
}

func (g *gate) shut(on bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch was := g.closed.Swap(on); {
	case on && !was:
		g.open = make(chan struct{})
	case was && !on:
		close(g.open)
	}
}

// pass waits until the gate is open or reading ends. After that, a record that was read may still go on.
func (g *gate) pass(ctx, reading context.Context) error {
	if g.passed.Add(1); !g.closed.Load() {
		return nil
	}
	defer Starved(reading)()
	for ; g.closed.Load() && reading.Err() == nil; g.passed.Add(1) {
		g.passed.Add(-1)
		g.mu.Lock()
		open := g.open
		g.mu.Unlock()
		select {
		case <-open:
		case <-reading.Done():
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}
