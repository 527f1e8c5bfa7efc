package watermark

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"weir/stream/wire"
)

// High holds the high-water marks that a role knows. The high-water mark of a source, which reads one partition of
// a tap, is the first sequence number that it has not sent. The marks serve only a statistic: how many expensive calls
// to programs or endpoints were repeated because records were redelivered (stream/receive/call_repeats.go).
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
// A generation is one numbering of a source's records. A High tracks at most MaxSources generations, and
// evicts an arbitrary one when it is full. The zero value is empty. No other lock is acquired while mu is held.
type High struct {
	InUse atomic.Bool // some source publishes marks, which it does only if a role makes calls

	mu    sync.Mutex
	marks map[GenerationID]highWaterMark
}

// highWaterMark records how far one generation of a source has been sent.
type highWaterMark struct {
	claim, next       uint64 // the newest claim, and the first sequence number that it has not sent
	earlierClaimsNext uint64 // the first sequence number that no earlier claim has sent
}

// Advance merges m into the mark of its generation, and reports whether the mark changed. High-water frames have the
// same body as low-water frames, hence the type of m.
func (h *High) Advance(m wire.LowWater) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	id := GenerationID{m.Source, m.Gen}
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
		h.marks = make(map[GenerationID]highWaterMark)
		h.InUse.Store(true)
	}
	if !known && len(h.marks) == MaxSources {
		for other := range h.marks {
			delete(h.marks, other)
			break
		}
	}
	h.marks[id] = mark
	return mark != old
}

// SentBeforeClaim returns the sequence number below which claims older than claim may have sent the records of a
// generation.
func (h *High) SentBeforeClaim(id GenerationID, claim uint64) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	mark := h.marks[id]
	if claim > mark.claim {
		return max(mark.earlierClaimsNext, mark.next)
	}
	return mark.earlierClaimsNext
}

func (h *High) Generations() []GenerationID {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.marks))
}

// AppendFrames appends the HIGH-WATER frames for the given generations. A frame names only one claim, so the combined
// mark of all earlier claims goes into a second frame, under the newest claim minus one.
func (h *High) AppendFrames(frames []byte, ids []GenerationID) []byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range ids {
		mark := h.marks[id]
		if mark.earlierClaimsNext > 0 {
			frames = wire.LowWater{Source: id.Source, Gen: id.Gen, Claim: mark.claim - 1, Next: mark.earlierClaimsNext}.AppendHighWater(frames)
		}
		frames = wire.LowWater{Source: id.Source, Gen: id.Gen, Claim: mark.claim, Next: mark.next}.AppendHighWater(frames)
	}
	return frames
}

func (h *High) AppendAll(frames []byte) []byte { return h.AppendFrames(frames, h.Generations()) }
