package stream

import (
	"cmp"
	"slices"
	"sync/atomic"

	"weir/stream/wire"
	"weir/topology"
)

// Redirect moves the unacked records of a closed edge to the open edges of the same port. It is meant for an edge that
// an edit of the pipeline has removed, and that will never get a link again. The records keep their IDs, so if an open
// edge has already carried them, sinks drop the duplicates.
//
// Redirect does nothing if the port has no open edge, or if any of the edges involved has a key or leads to a merge or
// an ordered role. A key splits and orders the records, and a sequence path is valid only for the edges that it was
// built for.
func (o *Outlet) Redirect(edge topology.Edge) {
	o.mu.Lock()
	defer o.mu.Unlock()
	from := o.findEdgeLocked(edge)
	if o.closed || o.failed || from == nil || !from.closed || from.lossy != nil {
		return
	}
	targets := slices.DeleteFunc(slices.Clone(o.openEdges), func(e *outboundEdge) bool { return e.spec.Port != edge.Port || e.lossy != nil })
	// sequencing.Way is above 0 if the edge leads to a merge or an ordered role.
	isKeyedOrSequenced := func(e *outboundEdge) bool { return e.keyed != nil || e.sequencing.Way > 0 }
	if len(targets) == 0 || isKeyedOrSequenced(from) || slices.ContainsFunc(targets, isKeyedOrSequenced) {
		return
	}
	if o.isSplit() { // the role sends each record on only one edge
		targets = targets[:1]
	}
	for _, u := range from.withdrawAll() {
		// The record's failures and crash history concerned another role, so it starts afresh.
		moved := unassignedRecord{ackParent: u.ackParent, buffer: u.buffer, rec: u.rec, neverSent: true}
		moved.rec.Attempt = 1
		// Drop the lineage. Its hash of the branches taken would be the same for all copies, and sinks could not tell
		// them apart.
		moved.rec.Lineage = wire.Lineage{}
		moved.failure = nil
		for _, e := range targets {
			e.trackNewRecord(&moved.rec, u.tracker)
			e.plain.unassigned = append(e.plain.unassigned, moved) // The record waits there until it is assigned to a link.
		}
		// The copies share the original's buffer. They also replace it in the tracker, the count of unacked outputs that must
		// reach zero before their input is acked.
		u.buffer.unacked += len(targets) - 1
		atomic.AddInt32(&u.tracker.refs, -1)
	}
	for _, e := range targets {
		e.resume()
	}
}

// withdrawAll removes all unacked records from a plain edge, which is one that is neither keyed nor lossy. That includes
// the records in quarantine on suspicion of crashing nodes. It returns them ordered by source sequence number. Their
// buffers still count toward the outlet's memory. The caller must hold Outlet.mu.
func (e *outboundEdge) withdrawAll() []unassignedRecord {
	all := slices.Concat(e.quarantine.pendingSuspects, e.quarantine.readyToSend, e.plain.retries, e.plain.nacked, e.plain.unassigned)
	e.quarantine.pendingSuspects = nil
	e.quarantine.readyToSend = nil
	e.plain.retries = nil
	e.plain.nacked = nil
	e.plain.unassigned = nil
	for _, s := range e.senders {
		for s.window.records > 0 {
			seq := s.window.base
			entry := *s.window.entryAt(seq)
			if !entry.handled {
				e.quarantine.recordHandled(s, entry.crashes) // the link no longer carries this suspect
			}
			all = append(all, e.outlet.copyFromWindow(entry, seq))
			s.cancelRecord(seq)
		}
	}
	slices.SortStableFunc(all, func(a, b unassignedRecord) int { return cmp.Compare(a.rec.Seq, b.rec.Seq) })
	return all
}
