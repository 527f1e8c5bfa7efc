package stream

import (
	"context"
	"slices"

	"weir/stream/wire"
)

// How a role sends where roles downstream gather. The outputs of a record leave together, when its handler has returned: only then is it
// known how many there are, and an attempt that failed leaves none behind. A way is the edges that lead to the same gathering roles
// (topology.Trail). Where a way gets no output, it gets a tombstone instead. trail_maker.go makes the trail of each copy.

// ways sums up the ways of an outlet's open edges. It never changes, so it is read without the lock.
type ways struct {
	count int
	ports []string // These ports have an edge of some way.
	cut   bool     // One of these edges has a key, and may make a record of each line.
}

func waysOf(open []*outEdge) *ways {
	w := new(ways)
	for _, e := range open {
		if e.trail.Way > 0 && !slices.Contains(w.ports, e.edge.Port) {
			w.ports = append(w.ports, e.edge.Port)
		}
		w.cut = w.cut || e.trail.Way > 0 && e.keyed != nil && e.keyed.key.OfLines()
		w.count = max(w.count, e.trail.Way)
	}
	return w
}

// gathered reports whether roles ahead gather. The outlet may be nil.
func (o *Outlet) gathered() bool { return o != nil && o.ways.Load().count > 0 }

// trailedEdges hands on the copies of an output at one moment, when all their edges can take them. So no change of the graph comes
// between them. Each of these edges is plain or keyed. The outlet's mu guards it, and its buffers are valid only until mu is given up.
type trailedEdges struct {
	o      *Outlet
	copies []edgeCopy // These are the copies of the last output.
	trails trail      // Their trails are parts of this buffer.
}

// edgeCopy is an output on its way to one edge.
type edgeCopy struct {
	e         *outEdge
	trail     trail
	tombstone []byte // This is the body of a tombstone, or nil if the copy is a record.
	ackGroup  *ackGroup
}

// record returns the record that a copy is.
func (c *edgeCopy) record(it *item) wire.Record {
	r := c.e.copyOf(it.rec)
	r.Trail = c.trail
	if c.tombstone != nil {
		r.Key, r.Header, r.At, r.Body = nil, nil, "", c.tombstone
	}
	return r
}

// emit hands on an output, and the tombstones that go with it. It waits until all their edges can take them.
func (t *trailedEdges) emit(ctx context.Context, it *item) error {
	for {
		freed := t.o.cfg.Budget.freed()
		busy, err := t.offer(it)
		if busy == nil {
			return err
		}
		if err := busy.wait(ctx, wire.RecordBytes(&it.rec), freed); err != nil {
			return err
		}
	}
}

// offer hands on all copies of an output. If an edge cannot take its copy now, it hands on none, and returns that edge.
func (t *trailedEdges) offer(it *item) (busy *outEdge, err error) {
	copies := t.copiesOf(it)
	if busy := offerCopies(copies, it); busy != nil {
		return busy, nil
	}
	if !it.at.none && !it.at.sentDirect && !t.o.lossy.offer(it) && len(copies) == 0 {
		return nil, t.o.noEdge(it.port)
	}
	return nil, nil
}

// offerCopies hands on all of these copies, or returns an edge that cannot take its copy now.
func offerCopies(copies []edgeCopy, it *item) (busy *outEdge) {
	for i := range copies {
		c := &copies[i]
		if r := c.record(it); !c.e.kind.reserveRoom(wire.RecordBytes(&r), true) {
			return c.e
		}
	}
	for i := range copies { // the second edge may go beyond the memory that both looked at
		c := &copies[i]
		c.e.kind.offerRecord(c.record(it), parent{t: it.t, ackGroup: c.ackGroup})
	}
	return nil
}

// copiesOf returns the copies of an item: those for each way, and then those for the edges without trails.
func (t *trailedEdges) copiesOf(it *item) []edgeCopy {
	t.copies, t.trails = t.copies[:0], t.trails[:0]
	ways := t.o.ways.Load().count
	if at := &it.at; ways > 1 && !at.of.steps().alone() && at.tombstone%tombstoneAbove != tombstoneDone {
		if at.outputs == nil {
			at.outputs = newOutputSet()
		}
		at.outputs.of = append(at.outputs.of[:0], at.of...) // sendDoneByOtherWays may need it
	}
	for way := 1; way <= ways; way++ {
		t.addWay(way, it)
	}
	if !it.at.none && !it.at.sentDirect { // with split, the edges of a port are all of one way, or of none
		t.addEdges(0, &it.port, it)
	}
	return t.copies
}

// addWay adds the copies for one way, with their trails. They are records if the way has an edge at the item's port, and else tombstones.
func (t *trailedEdges) addWay(way int, it *item) {
	from := len(t.copies)
	if !it.at.none {
		t.addEdges(way, &it.port, it)
	}
	var tombstone []byte
	if len(t.copies) == from {
		tombstone = t.tombstoneFor(way, it)
		t.addEdges(way, nil, it)
	}
	copies := t.copies[from:]
	if len(copies) == 0 {
		return
	}
	m := newTrailMaker(it, copies, tombstone != nil, t.o.cfg.Hooks)
	switch {
	case !m.awaited && tombstone != nil: // no role waits for a tombstone here
		t.copies = t.copies[:from]
	case m.awaited || m.edge.Fork:
		together := m.ackGroup(it.at.outputs)
		for i := range copies {
			start := len(t.trails)
			t.trails = m.appendTrail(t.trails, it, i)
			copies[i].trail, copies[i].tombstone, copies[i].ackGroup = slices.Clip(t.trails[start:]), tombstone, together
		}
	}
}

// addEdges adds a copy for each edge of a way, at one port or, with nil, at all. With split, there is one copy.
func (t *trailedEdges) addEdges(way int, port *string, it *item) {
	for _, e := range t.o.open {
		if e.trail.Way != way || port != nil && e.edge.Port != *port || e.lossy != nil || e.passesOver(&it.rec) {
			continue
		}
		t.copies = append(t.copies, edgeCopy{e: e})
		if t.o.split() {
			return
		}
	}
}

// elsewhere is the body of a tombstone that only fills a place: its output went another way, and other outputs of the parent go this
// one. No role has this name.
const elsewhere = "."

// tombstoneFor returns the body of the tombstone that goes by a way instead of an item. It names the role that gave nothing.
func (t *trailedEdges) tombstoneFor(way int, it *item) []byte {
	getsAnother := func(e *outEdge) bool { return e.trail.Way == way && slices.Contains(it.at.outputs.ports, e.edge.Port) }
	switch {
	case it.at.none && it.rec.Body != nil:
		return it.rec.Body
	case it.at.outputs != nil && slices.ContainsFunc(t.o.open, getsAnother):
		return []byte(elsewhere)
	}
	return []byte(t.o.cfg.Role)
}
