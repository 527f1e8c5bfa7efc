package check

import (
	"time"

	"weir/topology"
)

// lossyRules checks the counts of lossy edges from a tap to a sink: the tap sends each record that it reads there once, and it is
// acked or dropped. It does so only where each partition was read once, since a tap that ends tells nobody what it had in flight.
type lossyRules struct {
	c       *check
	quiet   *quiet
	read    map[opener]uint64 // by node and tap
	acked   map[edgeFrom]uint64
	dropped map[edgeFrom]uint64
	opened  map[string]bool // by name: the count of an event begins anew with a replaced input
	again   bool            // a partition was opened a second time
}

type edgeFrom struct {
	node topology.NodeID
	edge string
}

func newLossyRules(c *check, q *quiet) *lossyRules {
	return &lossyRules{
		c: c, quiet: q, read: make(map[opener]uint64), acked: make(map[edgeFrom]uint64), dropped: make(map[edgeFrom]uint64),
		opened: make(map[string]bool),
	}
}

func (r *lossyRules) see(e *Event) {
	switch e.Kind {
	case EventOpened:
		r.again = r.again || r.opened[e.Text]
		r.opened[e.Text] = true
	case EventRead:
		r.read[opener{e.Node, TapOf(e.Text)}]++
	case EventFreed:
		r.acked[edgeFrom{e.Node, r.c.h.Life(e.Life).Link.Edge.String()}] += e.M - e.N
	case EventDropped:
		r.dropped[edgeFrom{e.Node, e.Text}] += e.N
	}
}

func (r *lossyRules) end(at time.Duration) {
	if r.again || !r.quiet.lasts(repeatMax, at) {
		return
	}
	for _, edge := range r.c.x.Lossy {
		r.c.checks["I21"]++
		for by, read := range r.read {
			id := by.node
			from := edgeFrom{id, edge.String()}
			acked, dropped := r.acked[from], r.dropped[from]
			if by == (opener{id, edge.From}) && !r.quiet.down[id] && acked+dropped != read {
				r.c.violated("I21", at, subject{nodes: []topology.NodeID{id}, kinds: []EventKind{EventDropped}},
					"%s read %d records; of %s %d are acked and %d dropped", id, read, edge, acked, dropped)
			}
		}
	}
}
