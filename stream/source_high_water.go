package stream

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// reservationDivisor sets how far the stored bound of a source is ahead of its high-water mark, as a fraction of the
// records in flight. A crash overcounts by that fraction, and a busy source stores a bound only once for many records.
const reservationDivisor = 16

// highWaters holds the high-water marks that a role knows. The high-water mark of a source, which reads one partition of
// a tap, is the first sequence number that it has not sent. The marks serve only a statistic: how many expensive calls
// to programs or endpoints were repeated because records were redelivered (slowrole_repeats.go).
//
// When a link closes, its sender knows which records may have been processed already. When a tap's node is lost, no
// sender survives to know that, so the marks are replicated:
//
//  1. The source sends its mark downstream every few milliseconds. Before it sends a record, it also has the callback
//     SourceConfig.OnHighWater store a bound that is above that record.
//  2. Every role stores the marks and forwards them, and raises them for the records that overtake them. It also sends
//     them upstream on each new link, for the benefit of roles that have restarted.
//  3. A record counts as redelivered if its source record is below the mark of an earlier claim (an earlier reader of
//     the partition), or below SourceConfig.HighWater, the bound that the callback stored before a crash.
//  4. If the earlier reader was lost together with all marks, every record counts that can have been in flight.
//
// A generation is one numbering of a source's records. A highWaters tracks at most maxTrackedSources generations, and
// evicts an arbitrary one when it is full. The zero value is empty. No other lock is acquired while mu is held.
type highWaters struct {
	inUse atomic.Bool // some source publishes marks, which it does only if a role makes calls

	mu    sync.Mutex
	marks map[generationID]highWaterMark
}

// highWaterMark records how far one generation of a source has been sent.
type highWaterMark struct {
	claim, next       uint64 // the newest claim, and the first sequence number that it has not sent
	earlierClaimsNext uint64 // the first sequence number that no earlier claim has sent
}

// advance merges m into the mark of its generation, and reports whether the mark changed. High-water frames have the
// same body as low-water frames, hence the type of m.
func (h *highWaters) advance(m wire.LowWater) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	id := generationID{m.Source, m.Gen}
	old, known := h.marks[id]
	mark := old
	switch {
	case m.Claim > old.claim:
		mark = highWaterMark{claim: m.Claim, next: m.Next, earlierClaimsNext: max(old.earlierClaimsNext, old.next)}
	case m.Claim == old.claim:
		mark.next = max(old.next, m.Next)
	default:
		mark.earlierClaimsNext = max(old.earlierClaimsNext, m.Next)
	}
	if h.marks == nil {
		h.marks = make(map[generationID]highWaterMark)
		h.inUse.Store(true)
	}
	if !known && len(h.marks) == maxTrackedSources {
		for other := range h.marks {
			delete(h.marks, other)
			break
		}
	}
	h.marks[id] = mark
	return mark != old
}

// advanceToBatch raises the marks to cover the records of b. A source that is lost has not published the marks for its
// last records.
func (h *highWaters) advanceToBatch(b *Batch) {
	if !h.inUse.Load() {
		return
	}
	var next uint64
	for i := range b.Records {
		id, claim := &b.Records[i].ID, b.claims[i]
		next = max(next, id.Seq+1)
		if k := i + 1; k < b.Len() && b.Records[k].ID.Source == id.Source && b.Records[k].ID.Gen == id.Gen && b.claims[k] == claim {
			continue
		}
		if claim > 0 { // A source without a claim never reads a record again.
			h.advance(wire.LowWater{Source: id.Source, Gen: id.Gen, Claim: claim, Next: next})
		}
		next = 0
	}
}

// sentBeforeClaim returns the sequence number below which claims older than claim may have sent the records of a
// generation.
func (h *highWaters) sentBeforeClaim(id generationID, claim uint64) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	mark := h.marks[id]
	if claim > mark.claim {
		return max(mark.earlierClaimsNext, mark.next)
	}
	return mark.earlierClaimsNext
}

func (h *highWaters) generations() []generationID {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.marks))
}

// appendFrames appends the HIGH-WATER frames for the given generations. A frame names only one claim, so the combined
// mark of all earlier claims goes into a second frame, under the newest claim minus one.
func (h *highWaters) appendFrames(frames []byte, ids []generationID) []byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range ids {
		mark := h.marks[id]
		if mark.earlierClaimsNext > 0 {
			frames = wire.LowWater{Source: id.source, Gen: id.gen, Claim: mark.claim - 1, Next: mark.earlierClaimsNext}.AppendHighWater(frames)
		}
		frames = wire.LowWater{Source: id.source, Gen: id.gen, Claim: mark.claim, Next: mark.next}.AppendHighWater(frames)
	}
	return frames
}

func (h *highWaters) appendAll(frames []byte) []byte { return h.appendFrames(frames, h.generations()) }

// sendHighWater stores a mark and, if it is new, sends it on all links.
func (o *Outlet) sendHighWater(m wire.LowWater) {
	if !o.highWaters.advance(m) {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		for _, s := range e.senders {
			s.marks.queueHighWater(generationID{m.Source, m.Gen})
		}
		e.scheduleMarks(false)
	}
}

// startHighWater publishes the source's first mark, before any record is sent. The frame also passes the marks of earlier
// claims, which single nodes have reported, on to all nodes downstream.
func (s *Source) startHighWater() {
	c := &s.cfg
	if c.ReaderLost && !slices.Contains(c.Outlet.highWaters.generations(), generationID{c.ID, c.Gen}) {
		c.HighWater = max(c.HighWater, c.Next+maxSourceSpan)
	}
	s.publishHighWater(c.Next)
}

func (s *Source) publishHighWater(next uint64) {
	s.cfg.Outlet.sendHighWater(wire.LowWater{Source: s.cfg.ID, Gen: s.cfg.Gen, Claim: s.cfg.Claim, Next: next})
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
		next := s.window.next
		s.mu.Unlock()
		s.publishHighWater(next)
		_ = wait.Sleep(ctx, lowWaterInterval) // if ctx is done, the loop condition fails too
	}
}
