package stream

import (
	"cmp"
	"slices"
	"sync/atomic"

	"weir/stream/wire"
	"weir/topology"
)

// Redirect moves the un-acked records of a closed edge to the open edges of its port. It is for an edge that will never have a link
// again. The records keep their IDs, so where an open edge has carried them before, sinks drop the duplicates.
//
// Redirect does nothing if the port has no open edge, or if one of these edges has a key or a trail. A key cuts and orders the records,
// and a trail holds only for the edges that it was made for.
func (o *Outlet) Redirect(edge topology.Edge) {
	o.mu.Lock()
	defer o.mu.Unlock()
	from := o.edgeLocked(edge)
	if o.closed || o.failed || from == nil || !from.closed || from.lossy != nil {
		return
	}
	targets := slices.DeleteFunc(slices.Clone(o.open), func(e *outEdge) bool { return e.edge.Port != edge.Port || e.lossy != nil })
	shapesRecords := func(e *outEdge) bool { return e.keyed != nil || e.trail.Way > 0 }
	if len(targets) == 0 || shapesRecords(from) || slices.ContainsFunc(targets, shapesRecords) {
		return
	}
	if o.split() {
		targets = targets[:1]
	}
	for _, u := range from.withdrawAll() {
		// What is known against a record was about another role, so it starts afresh.
		moved := unassigned{parent: u.parent, c: u.c, rec: u.rec, fresh: true}
		moved.rec.Attempt = 1
		moved.rec.Lineage = wire.Lineage{} // Its copies would have one way.
		moved.failure = nil
		for _, e := range targets {
			e.note(&moved.rec, u.t)
			e.plain.unassigned = append(e.plain.unassigned, moved)
		}
		// The copies share the chunk, and replace the record as outputs of its input.
		u.c.live += len(targets) - 1
		atomic.AddInt32(&u.t.left, -1)
	}
	for _, e := range targets {
		e.resume()
	}
}

// withdrawAll takes all un-acked records out of a plain edge, in the order of their roots. Their chunks stay pinned.
// The caller has the outlet's mu.
func (e *outEdge) withdrawAll() []unassigned {
	all := slices.Concat(e.quarantine.pending, e.quarantine.waiting, e.plain.retries, e.plain.nacked, e.plain.unassigned)
	e.quarantine.pending = nil
	e.quarantine.waiting = nil
	e.plain.retries = nil
	e.plain.nacked = nil
	e.plain.unassigned = nil
	for _, s := range e.senders {
		for s.win.records > 0 {
			seq := s.win.base
			en := *s.win.at(seq)
			if !en.handled {
				e.quarantine.handled(s, en.suspicion)
			}
			all = append(all, e.o.copyOut(en, seq))
			s.cancel(seq)
		}
	}
	slices.SortStableFunc(all, func(a, b unassigned) int { return cmp.Compare(a.rec.Seq, b.rec.Seq) })
	return all
}
