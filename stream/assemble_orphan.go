package stream

import (
	"slices"

	"weir/internal/base/wait"
	"weir/stream/wire"
	"weir/topology"
)

// An orphan is a record whose ack nobody awaits. It descends from an input record that arrived on a link which has since
// closed. Either an upstream node will resend that input, or the tap has died.
//
// Most orphans simply reach their sinks and are acked. At a merge or an ordered role, however, an orphan may wait for
// records that will never arrive. Senders therefore drop such orphans, and report that in a CANCEL frame. The outputs
// that the next role made from them become orphans in turn. Dropping an orphan acks nothing, so it cannot lose a
// record.

// isOrphan reports whether nobody awaits the ack of the input record that t tracks. It asks the link or the source from
// which that input came. Trackers are allocated in arrays, called slabs, which name that link or source as their owner.
func (t *ackTracker) isOrphan() bool { return t.slab.owner.isCancelled(t.seq) }

// isCancelled reports whether nobody awaits the ack of the record with the given sequence number. For a source, that is
// true of all its records once Source.Run has returned.
func (s *Source) isCancelled(uint64) bool { return s.returned.Load() }

// slotsWithUnhandledOrphans returns the slots of a keyed edge that have orphans which no downstream handler has
// finished. No orphan of such a slot may be dropped, not even an earlier one that was handled. Otherwise, if the link
// closed, the sender would resend only the later records of a key to the slot's next owner, without the earlier ones.
// The caller must hold Outlet.mu.
func (s *Sender) slotsWithUnhandledOrphans() (slots [topology.Slots]bool) {
	k := s.edge.keyed
	if k == nil || k.key.Gathers() { // skip edges without a key, and those to a merge or an ordered role
		return slots
	}
	for _, slot := range k.queuedSlots {
		slots[slot] = slices.ContainsFunc(k.slots[slot].queue, func(u unassignedRecord) bool { return u.tracker.isOrphan() })
	}
	for seq := s.window.base; seq < s.window.next; seq++ {
		if entry := s.window.entryAt(seq); entry.tracker != nil && !entry.handled && entry.tracker.isOrphan() {
			slots[entry.slot] = true
		}
	}
	return slots
}

// cancelRecord removes a record from the send window without acking it, and schedules a CANCEL frame. The caller must
// hold Outlet.mu.
func (s *Sender) cancelRecord(seq uint64) {
	entry, _ := s.removeEntry(seq)
	s.releaseRecords(entry.buffer, 1, int(entry.bytes)) // stops counting the record's memory
	s.traceEvent(EventWithdrawn, seq, seq+1)
	s.cancelDue = true // the writer must send a CANCEL frame
	wait.Notify(s.wakeWriter)
}

// appendCancelFrame appends a CANCEL frame that lists the sequence numbers of all records that have left the link's send
// window, whether acked or dropped. Each frame is cumulative, so neither end needs to remember earlier ones.
func (s *Sender) appendCancelFrame(frames []byte) []byte {
	var leftWindow rangeSet
	if s.window.base > 0 {
		leftWindow.add(0, s.window.base)
	}
	seq := s.window.base
	for ; seq < s.window.next && len(leftWindow) < wire.RangesMax; seq++ {
		if s.window.entryAt(seq).tracker == nil { // the record has left the window
			leftWindow.add(seq, seq+1)
		}
	}
	// A frame has at most wire.RangesMax ranges. If the list is incomplete, the periodic Sender.scanParked schedules another
	// frame.
	s.cancelDue, s.cancelTruncated = false, seq < s.window.next
	return wire.Cancel{Seqs: leftWindow}.Append(frames)
}
