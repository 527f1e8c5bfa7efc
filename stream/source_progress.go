package stream

import "weir/stream/wire"

// Head reports how far the source has read, and how far its records are acked. next is the ID that its next record will
// have, and acked is the low-water mark, the sequence number below which all records are acked. blocked reports that the
// source has more to read and has unacked records, while its outlet is waiting for credit or memory.
func (s *Source) Head() (next ID, acked uint64, blocked bool) {
	outletBlocked := s.cfg.Outlet.meter.hasBlocked()
	s.mu.Lock()
	defer s.mu.Unlock()
	next = ID{Source: s.cfg.ID, Gen: s.cfg.Gen, Seq: s.window.next}
	return next, s.window.low, outletBlocked && !s.reachedEOF && s.window.low < s.window.next
}

// Progress returns where the low-water mark would be if all acks had arrived in order, so that one slow record does not
// hold it back. It is meant only for measuring lag. A tap that resumed from there would lose records.
func (s *Source) Progress() wire.LowWater {
	s.mu.Lock()
	defer s.mu.Unlock()
	// s.cfg.Next is the sequence number at which the source started, and s.acked counts the records acked since then.
	// s.window holds the records from the real low-water mark, s.window.low, on. s.window.position is the position in the
	// input at that mark, and each entry has the position after its record.
	mark := wire.LowWater{Source: s.cfg.ID, Gen: s.cfg.Gen, Claim: s.cfg.Claim, Next: s.cfg.Next + s.acked, Position: s.window.position}
	if mark.Next > s.window.low {
		mark.Position = s.window.entryAt(mark.Next - 1).position
	}
	return mark
}

// Span returns the position at which the source started, the position after its newest record, and the number of lines
// between the two.
func (s *Source) Span() (from, to Position, lines uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	to = s.window.position
	if s.window.next > s.window.low {
		to = s.window.entryAt(s.window.next - 1).position
	}
	return s.cfg.Position, to, s.lines
}
