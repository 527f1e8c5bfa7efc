package send

import (
	"slices"

	"weir/internal/base/wait"
	"weir/stream/datapath"
	"weir/stream/internal/link"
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

// IsCancelled reports whether nobody awaits the ack of the record with the given sequence number. For a source, that is
// true of all its records once Source.Run has returned.
func (s sourceOwner) IsCancelled(uint64) bool { return s.returned.Load() }

// slotsWithUnhandledOrphans returns the slots of a keyed edge that have orphans which no downstream handler has
// finished. No orphan of such a slot may be dropped, not even an earlier one that was handled. Otherwise, if the link
// closed, the sender would resend only the later records of a key to the slot's next owner, without the earlier ones.
// The caller must hold Outlet.mu.
func (s *Sender) slotsWithUnhandledOrphans() (slots [topology.Slots]bool) {
	k := s.edge.keyed
	if k == nil || k.key.IsForAssembly() { // skip edges without a key, and those to a merge or an ordered role
		return slots
	}
	for _, slot := range k.queuedSlots {
		slots[slot] = slices.ContainsFunc(k.slots[slot].queue, func(u unassignedRecord) bool { return u.tracker.IsOrphan() })
	}
	for seq, entry := range s.link.All {
		if s.link.Stage(seq) == link.Unhandled && entry.tracker.IsOrphan() {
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
	s.traceEvent(datapath.EventWithdrawn, seq, seq+1)
	s.cancel.isDue = true
	wait.Notify(s.wakeWriter)
}

// cancelSender knows whether a link must send a CANCEL frame. Protected by Outlet.mu.
type cancelSender struct {
	link.SendOnly
	sender      *Sender
	isDue       bool
	isTruncated bool // the last frame could not hold all ranges, so Sender.scanParked schedules another
}

// AppendFrames lists all records that have left the send window, whether acked or dropped. Each frame is cumulative, so
// neither end needs to remember earlier ones.
func (c *cancelSender) AppendFrames(frames []byte) []byte {
	if !c.isDue {
		return frames
	}
	seqs, isTruncated := c.sender.link.Removed()
	c.isDue, c.isTruncated = false, isTruncated
	return wire.Cancel{Seqs: seqs}.Append(frames)
}
