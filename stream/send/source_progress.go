package send

import (
	"context"
	"slices"

	"weir/internal/base/wait"
	"weir/stream"
	"weir/stream/internal/sourcestate"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

// Head reports how far the source has read, and how far its records are acked. next is the ID that its next record will
// have, and acked is the low-water mark, the sequence number below which all records are acked. blocked reports that the
// source has more to read and has unacked records, while its outlet is waiting for credit or memory.
func (s *Source) Head() (next stream.ID, acked uint64, blocked bool) {
	outletBlocked := s.cfg.Outlet.meter.BlockedEmitters() > 0
	s.mu.Lock()
	defer s.mu.Unlock()
	next = stream.ID{Source: s.cfg.ID, Gen: s.cfg.Gen, Seq: s.window.Next}
	return next, s.window.Low, outletBlocked && !s.reachedEOF && s.window.Low < s.window.Next
}

// NextSeq returns the sequence number that the source gives to the next record or gap of its reader.
func (s *Source) NextSeq() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.window.Next
}

// Progress returns where the low-water mark would be if all acks had arrived in order, so that one slow record does not
// hold it back. It is meant only for measuring lag. A tap that resumed from there would lose records.
func (s *Source) Progress() wire.LowWater {
	s.mu.Lock()
	defer s.mu.Unlock()
	// s.cfg.Next is the sequence number at which the source started, and s.acked counts the records acked since then.
	// s.window holds the records from the real low-water mark, s.window.Low, on. s.window.Position is the position in the
	// input at that mark, and each entry has the position after its record.
	mark := wire.LowWater{Source: s.cfg.ID, Gen: s.cfg.Gen, Claim: s.cfg.Claim, Next: s.cfg.Next + s.acked, Position: s.window.Position}
	if mark.Next > s.window.Low {
		mark.Position = s.window.EntryAt(mark.Next - 1).Position
	}
	return mark
}

// Span returns the position at which the source started, the position after its newest record, and the number of lines
// between the two.
func (s *Source) Span() (from, to stream.Position, lines uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	to = s.window.Position
	if s.window.Next > s.window.Low {
		to = s.window.EntryAt(s.window.Next - 1).Position
	}
	return s.cfg.Position, to, s.lines
}

// reservationDivisor sets how far the stored bound of a source is ahead of its high-water mark, as a fraction of the
// records in flight. A crash overcounts by that fraction, and a busy source stores a bound only once for many records.
const reservationDivisor = 16

// startHighWater publishes the source's first mark, before any record is sent. The frame also passes the marks of earlier
// claims, which single nodes have reported, on to all nodes downstream.
func (s *Source) startHighWater() {
	c := &s.cfg
	if c.ReaderLost && !slices.Contains(c.Outlet.highWaters.Generations(), watermark.GenerationID{Source: c.ID, Gen: c.Gen}) {
		c.HighWater = max(c.HighWater, c.Next+sourcestate.MaxSpan)
	}
	s.publishHighWater(c.Next)
}

func (s *Source) publishHighWater(next uint64) {
	s.cfg.Outlet.SendHighWater(wire.LowWater{Source: s.cfg.ID, Gen: s.cfg.Gen, Claim: s.cfg.Claim, Next: next})
}

// reserveSeq makes sure that the stored bound is above seq. span is the number of records in flight. Only the reading
// goroutine calls it.
func (s *Source) reserveSeq(seq, span uint64) {
	if s.cfg.OnHighWater != nil && seq >= s.reservedBelow {
		s.reservedBelow = seq + 1 + span/reservationDivisor
		s.cfg.OnHighWater(s.reservedBelow)
	}
}

// highWaterLoop publishes the source's high-water mark whenever it advances, but at most once per lowWaterInterval. It
// returns when ctx is done.
func (s *Source) highWaterLoop(ctx context.Context) {
	for wait.For(ctx, s.highWaterChanged) == nil {
		s.mu.Lock()
		next := s.window.Next
		s.mu.Unlock()
		s.publishHighWater(next)
		_ = wait.Sleep(ctx, lowWaterInterval) // if ctx is done, the loop condition fails too
	}
}

// Pause stops or resumes reading. Records that have already been read are still delivered.
func (s *Source) Pause(on bool) { s.gate.SetClosed(on) }

// InFlight returns the number of records from the oldest unacked one to the newest one read. If the source is not
// paused, it adds one for the record that may be read at any moment.
func (s *Source) InFlight() (records int) {
	// s.gate blocks the reading goroutine during a pause, and counts the records that it has let through.
	if !s.gate.Closed.Load() {
		records = 1
	}
	passed := uint64(s.gate.PassCount.Load())
	s.mu.Lock()
	defer s.mu.Unlock()
	// cfg.Next is the source's first sequence number, and window.Low that of its oldest unacked record. A record may
	// have passed the pause gate without being in the window yet.
	return records + int(max(s.cfg.Next+passed, s.window.Next)-s.window.Low)
}
