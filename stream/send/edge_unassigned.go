package send

import (
	"time"

	"weir/internal/base/wait"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/internal/memory"
	"weir/stream/wire"
	"weir/topology"
)

// unassignedRecord is an unacked record that is on no link: its link has closed, it was nacked, or it has not had a
// link yet. It waits in a queue of its edge until a link takes it. Its buffer stays charged to the memory budget in the
// meantime.
type unassignedRecord struct {
	ackParent // the input whose ack waits for this record, and the record's latest failure
	buffer    *memory.Buffer
	rec       wire.Record     // its slices point into buffer
	avoidNode topology.NodeID // the node that nacked it
	notBefore time.Time       // it must not be sent before this time
	crashes   *crashHistory   // nil unless a node died while it had the record
	// isPostponed is set if the record came back only to wait, as for an open breaker. Sending it continues its delivery.
	isPostponed bool
	neverSent   bool // sending it does not count as a redelivery
	wasReturned bool // avoidNode has not failed the record, but had no process for it
}

// copyFromWindow copies a record from a send window into a buffer of its own. It cannot take the old buffer along,
// because that also holds other records, which stay on the link.
func (o *Outlet) copyFromWindow(entry windowEntry, stage link.Stage, seq uint64) unassignedRecord {
	var r wire.Record
	entry.buffer.DecodeRecord(seq, &r)
	u := o.newUnassigned(&r, entry.ackParent)
	u.neverSent = false
	// Parked records accumulate downstream while they wait for others, so a great many may be copied at the same time.
	// Spill them to disk if memory is short.
	if stage == link.Parked {
		onDisk, segment := o.held.SpillIfOverBudget(u.buffer.Data)
		o.charge(o.moveToDisk(u.buffer, onDisk, segment))
		u.buffer.DecodeRecord(0, &u.rec) // decode again, because the buffer may have moved
	}
	return u
}

// newUnassigned copies r into a buffer of exactly the right size. A pooled buffer would waste memory, because thousands
// of records may wait, and the smallest has 2 KiB.
func (o *Outlet) newUnassigned(r *wire.Record, parent ackParent) unassignedRecord {
	u := unassignedRecord{ackParent: parent, neverSent: true, buffer: memory.NewBuffer(wire.BatchPrefix + wire.RecordBytes(r))}
	u.buffer.AppendRecord(0, r)
	o.charge(int64(cap(u.buffer.Data)))
	u.buffer.DecodeRecord(0, &u.rec)
	return u
}

// reclaimWindow empties the send window of a link that has closed, and passes each unacked record to requeue. If the
// outlet is closed, it discards the records instead.
func (s *Sender) reclaimWindow(peerMayBeDead bool, requeue func(unassignedRecord)) {
	if s.outlet.closed {
		s.charge(-s.bufferBytes) // return the memory of the link's buffers to the budget
		return
	}
	// The classifier decides which records are suspected of having crashed the peer.
	classifier := s.edge.quarantine.newClassifier(s, peerMayBeDead)
	// Records with sequence numbers below startedBelow may have reached a handler, and are marked as redelivered. The peer
	// reports in its ACK frames how far its handlers have taken records (TakenBelow), but that is final only if it closed the
	// link itself. Otherwise it may have started any record that was sent.
	startedBelow := s.link.SentBelow()
	if s.closedByPeer {
		startedBelow = s.link.TakenBelow()
	}
	for _, oldest := range s.link.All {
		buf := oldest.buffer
		buf.ForEachRecord(func(seq uint64, r *wire.Record) bool { // process the entire buffer, because it must be decoded in order
			if entry, stage := s.removeEntry(seq); stage != link.Absent {
				u := unassignedRecord{ackParent: entry.ackParent, buffer: buf, rec: *r, crashes: classifier.classify(&entry, stage, seq)}
				u.rec.Lineage.Redelivered = r.Lineage.Redelivered || seq < startedBelow
				requeue(u)
				s.edge.inflight--
			}
			return true
		})
	}
	if buf := s.pending; buf != nil && buf.Unacked == 0 { // the batch that was being filled is empty now
		s.pending = nil
		s.freeIfEmpty(buf)
	}
	for _, other := range s.edge.senders {
		wait.Notify(other.wakeWriter) // the other link may have finished draining
	}
}

// sendUnassigned puts an unassigned record on the link.
func (s *Sender) sendUnassigned(u *unassignedRecord, size int) {
	// Flag a record that may have crashed a node, so that the receiver handles it apart from others. The second condition
	// is for an edge to a merge or an ordered role, where the receiver isolates such a record instead of the sender.
	u.rec.Suspect = u.crashes.isQuarantined() || u.crashes.needsIsolationRun()
	s.appendRecord(&u.rec, u.ackParent, size)
	entry := s.link.At(s.link.Next() - 1)
	entry.redelivered, entry.crashes = !u.neverSent, u.crashes
	s.edge.quarantine.recordSent(s, u.crashes)
	if u.isPostponed {
		s.edge.deliveries--
	} else if !u.neverSent {
		s.edge.redelivered++
	}
	if u.buffer.Unacked--; u.buffer.Unacked == 0 {
		s.outlet.charge(-int64(cap(u.buffer.Data)))
		s.outlet.cfg.Budget.Buffers.Put(u.buffer)
	}
}

// reassignRecalled redistributes the records with the sequence numbers seqs, which the sender has recalled from the peer
// for work stealing. Up to limit of them go to target, which may be nil. The others wait in the queues of e.plain, the
// state of an edge without a key. No handler had these records, so this does not count as a redelivery.
func (s *Sender) reassignRecalled(seqs wire.Range, target *Sender, limit uint64) {
	e := s.edge
	s.traceEvent(datapath.EventWithdrawn, seqs.Lo, seqs.Hi)
	for seq := max(seqs.Lo, s.link.Base()); seq < seqs.Hi; seq++ {
		entry, stage := s.removeEntry(seq)
		if stage == link.Absent {
			continue
		}
		u := s.outlet.copyFromWindow(entry, stage, seq)
		s.releaseCopied(entry)
		// If the record is suspected of crashing a node, stop counting it as a suspect on this link.
		e.quarantine.recordHandled(s, entry.crashes)
		u.crashes = entry.crashes
		u.neverSent = !entry.redelivered
		e.deliveries--
		if entry.redelivered {
			e.redelivered--
		}
		switch size := wire.RecordBytes(&u.rec); {
		case e.quarantine.admitIfSuspect(&u, e.senders): // quarantined, because it may have crashed a node
		case u.failure != nil: // The record has failed before, so keep it away from the node on which it failed.
			u.avoidNode = topology.NodeID(u.failure.node.Name)
			e.plain.nacked = append(e.plain.nacked, u)
		case target != nil && limit > 0 && target.canSend(size):
			limit--
			target.sendUnassigned(&u, size)
		default:
			e.plain.unassigned = append(e.plain.unassigned, u)
		}
	}
	wait.Notify(s.wakeWriter) // the link may have finished draining
	e.resume()                // send queued records, and wake blocked emitters
}
