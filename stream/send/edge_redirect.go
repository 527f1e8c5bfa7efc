package send

import (
	"cmp"
	"slices"
	"sync/atomic"

	"weir/stream/internal/link"
	"weir/stream/wire"
	"weir/topology"
)

// Redirect moves the unacked records of a closed edge to the open edges of the same port. It is meant for an edge that
// an edit of the pipeline has removed, and that will never get a link again. The records keep their IDs, so if an open
// edge has already carried them, sinks drop the duplicates.
//
// Redirect does nothing if the port has no open edge, or if any of the edges involved has a key or leads to a merge or
// an ordered role. A keyed edge splits blocks by key and keeps each key's records in order, which moved records would not
// fit into. A sequence path is valid only for the edges that it was built for.
func (o *Outlet) Redirect(edge topology.Edge) {
	o.mu.Lock()
	defer o.mu.Unlock()
	from := o.findEdgeLocked(edge)
	if o.closed || o.failed || from == nil || !from.closed || from.lossy != nil {
		return
	}
	targets := slices.DeleteFunc(slices.Clone(o.openEdges), func(e *outboundEdge) bool { return e.spec.Port != edge.Port || e.lossy != nil })
	// sequencing.ForkPath is above 0 if the edge leads to a merge or an ordered role.
	isKeyedOrSequenced := func(e *outboundEdge) bool { return e.keyed != nil || e.sequencing.ForkPath > 0 }
	if len(targets) == 0 || isKeyedOrSequenced(from) || slices.ContainsFunc(targets, isKeyedOrSequenced) {
		return
	}
	if o.isSplit() { // the role sends each record on only one edge
		targets = targets[:1]
	}
	for _, original := range from.removeUnacked() {
		// The record's failures, and the crashes that it is suspected of, concerned another role, so it starts afresh. It keeps
		// ackParent, its reference to the input that it is an output of.
		moved := unassignedRecord{ackParent: original.ackParent, buffer: original.buffer, rec: original.rec, neverSent: true}
		moved.rec.Attempt = 1
		// Drop the lineage. It has a hash of the edges that the record has taken, by which a sink tells the copies of a record
		// apart, and all of these copies would have the same one.
		moved.rec.Lineage = wire.Lineage{}
		moved.failure = nil
		for _, e := range targets {
			e.trackNewRecord(&moved.rec, original.tracker)
			e.plain.unassigned = append(e.plain.unassigned, moved) // The record waits there until it is assigned to a link.
		}
		// The copies replace the original in two counts: the unacked records in the buffer that they share, and the unacked
		// outputs of their input (the tracker). trackNewRecord has already added the copies to the latter.
		original.buffer.Unacked += len(targets) - 1
		atomic.AddInt32(&original.tracker.Refs, -1)
	}
	for _, e := range targets {
		e.resume() // sends the queued records
	}
}

// removeUnacked removes all unacked records from a plain edge, which is one that is neither keyed nor lossy. That includes
// the records in quarantine on suspicion of crashing nodes. It returns them ordered by source sequence number. Their
// buffers still count toward the outlet's memory. The caller must hold Outlet.mu.
func (e *outboundEdge) removeUnacked() []unassignedRecord {
	all := slices.Concat(e.quarantine.pendingSuspects, e.quarantine.readyToSend, e.plain.retries, e.plain.nacked, e.plain.unassigned, e.plain.jobs.RemoveAll())
	e.quarantine.pendingSuspects = nil
	e.quarantine.readyToSend = nil
	e.plain.retries = nil
	e.plain.nacked = nil
	e.plain.unassigned = nil
	for _, s := range e.senders {
		for seq, entry := range s.link.All {
			stage := s.link.Stage(seq)
			if stage == link.Unhandled {
				e.quarantine.recordHandled(s, entry.crashes) // If the record is in quarantine, it no longer counts as being on this link.
			}
			all = append(all, e.outlet.copyFromWindow(*entry, stage, seq))
			s.cancelRecord(seq)
		}
	}
	slices.SortStableFunc(all, func(a, b unassignedRecord) int { return cmp.Compare(a.rec.Seq, b.rec.Seq) })
	return all
}
