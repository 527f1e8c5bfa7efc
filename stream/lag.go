package stream

import (
	"context"

	"weir/stream/wire"
)

// LagTap may be implemented by a Tap that knows how far behind it is. Any goroutine may call Lag, with a deadline, and for several
// partitions at once. While somebody watches, it is called about once a second for each partition that the node reads or that waits for
// a node, and five times a second if it answers at once. Now and then it is also called with a position that was acked some seconds ago,
// which tells the pace. Of a [RereadTap], the tap that Beyond returns is asked.
type LagTap interface {
	// Lag measures the input of a partition after the position up to which all is acked; nil: nothing is. An error says that it
	// cannot be known now, and the zero Lag that this input has none. Where acks overtake each other, the position is that of
	// [Source.Progress], so Lag must not release the input before it.
	Lag(ctx context.Context, partition string, acked Position) (Lag, error)
}

// Lag is how much input a tap has yet to get acked.
type Lag struct {
	Unit   LagUnit
	Behind int64
	Total  int64 // of the whole input, the acked part included; 0: it has no end, or that is not known
	Files  int64 // files or objects that Behind is in; 0: the input has none
}

// LagUnit is what a Lag counts.
type LagUnit string

// The units of lag.
const (
	LagBytes   LagUnit = "bytes"
	LagOffsets LagUnit = "offsets"
	LagEntries LagUnit = "entries"
	LagRows    LagUnit = "rows"
)

// Progress returns where the low-water mark would be if the acks had come in order, so one slow record does not hold it back.
// It is for measuring lag. A tap that resumed there would lose records.
func (s *Source) Progress() wire.LowWater {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := wire.LowWater{Source: s.cfg.ID, Gen: s.cfg.Gen, Claim: s.cfg.Claim, Next: s.cfg.Next + s.acked, Position: s.roots.position}
	if m.Next > s.roots.low {
		m.Position = s.roots.at(m.Next - 1).position
	}
	return m
}

// Span returns the position at which the source has begun, that after its newest record, and how many lines lie between them.
func (s *Source) Span() (from, to Position, lines uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	to = s.roots.position
	if s.roots.next > s.roots.low {
		to = s.roots.at(s.roots.next - 1).position
	}
	return s.cfg.Position, to, s.lines
}
