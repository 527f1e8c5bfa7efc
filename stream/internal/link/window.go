package link

import "weir/stream/wire"

// The limits of a send window on a LAN. A link with a long round-trip time needs more records in flight.
const (
	// MaxWindowRecords limits the unacked records of a link.
	MaxWindowRecords = 4096
	// MaxWindowBytes limits the memory of those records, except for a single larger one. The caller enforces it,
	// because it owns their buffers.
	MaxWindowBytes = 8 << 20
	// maxWindowSpan limits the distance from the oldest unacked record to the newest. While one slow record stays
	// unacked, the link can thus send 16 full windows of later records before it must stop.
	maxWindowSpan = 16 * MaxWindowRecords
	// MaxDistanceFactor is the most by which a long round trip multiplies these limits and the credit.
	MaxDistanceFactor = 32
)

// Stage is what a sender knows of a record's progress.
type Stage uint8

const (
	// Absent means that the record is not in the window.
	Absent Stage = iota
	// Unhandled means that no handler is known to have returned for the record.
	Unhandled
	// Handled means that the record's ack waits only for those of its outputs.
	Handled
	// Parked is like Handled, but the ack may wait at a merge or an ordered role for records that are not sent yet. A
	// parked record must not block those, so it does not count against the window. The nodes' memory budgets bound
	// parked records instead, by stopping the tap.
	Parked
)

// Window holds the unacked records of a link by sequence number, so that they can be resent on another link. E is what
// the caller retains of each. Records are added in order, and removed in any order. The zero value is empty.
type Window[E any] struct {
	ExtraRecords int // how far a long-distance link may exceed MaxWindowRecords

	base, next      uint64 // all records are in [base, next)
	records, parked int
	handled         int       // including the parked records
	ring            []cell[E] // its length is a power of two, and grows with next - base
}

type cell[E any] struct {
	entry E
	stage Stage
}

func (w *Window[E]) cellAt(seq uint64) *cell[E] { return &w.ring[seq&uint64(len(w.ring)-1)] }

// Base returns the sequence number of the oldest unacked record, or Next if there is none.
func (w *Window[E]) Base() uint64 { return w.base }

// Next returns the sequence number that the next record will get.
func (w *Window[E]) Next() uint64 { return w.next }

// Unacked returns the number of records in the window.
func (w *Window[E]) Unacked() int { return w.records }

// Parked returns how many of the unacked records are parked.
func (w *Window[E]) Parked() int { return w.parked }

// Unhandled returns how many of the unacked records are in that stage.
func (w *Window[E]) Unhandled() int { return w.records - w.handled }

// At returns the entry for a sequence number in [Base, Next), which is zero if the record is absent. The pointer is
// valid until the next Add.
func (w *Window[E]) At(seq uint64) *E { return &w.cellAt(seq).entry }

// Stage accepts any sequence number.
func (w *Window[E]) Stage(seq uint64) Stage {
	if seq < w.base || seq >= w.next {
		return Absent
	}
	return w.cellAt(seq).stage
}

// All iterates over the unacked records, oldest first. The caller may remove records meanwhile.
func (w *Window[E]) All(yield func(seq uint64, entry *E) bool) {
	for seq := w.base; seq < w.next; seq++ {
		if w.Stage(seq) != Absent && !yield(seq, w.At(seq)) {
			return
		}
	}
}

// IsFull reports whether no record may be added.
func (w *Window[E]) IsFull() bool {
	isTooWide := w.next-w.base >= uint64(maxWindowSpan+2*w.ExtraRecords) && w.parked == 0
	return isTooWide || w.records-w.parked >= MaxWindowRecords+w.ExtraRecords
}

// Add adds the record Next, and returns its entry for the caller to fill in. It panics if the window is full.
func (w *Window[E]) Add() *E {
	if w.IsFull() {
		panic("link: window overrun")
	}
	if w.next-w.base == uint64(len(w.ring)) {
		w.grow()
	}
	c := w.cellAt(w.next)
	c.stage = Unhandled
	w.next++
	w.records++
	return &c.entry
}

func (w *Window[E]) grow() {
	ring := make([]cell[E], max(64, 2*len(w.ring)))
	for seq := w.base; seq < w.next; seq++ {
		ring[seq&uint64(len(ring)-1)] = *w.cellAt(seq)
	}
	w.ring = ring
}

// MarkHandled moves a record, which must be Unhandled, to Handled or to Parked.
func (w *Window[E]) MarkHandled(seq uint64, parks bool) {
	c := w.cellAt(seq)
	c.stage = Handled
	w.handled++
	if parks {
		c.stage = Parked
		w.parked++
	}
}

// Remove removes a record that is acked, nacked or withdrawn, and clears its entry. Removing an absent record has no
// effect, so a repeated ack is harmless.
func (w *Window[E]) Remove(seq uint64) {
	switch w.Stage(seq) {
	case Absent:
		return
	case Handled:
		w.handled--
	case Parked:
		w.handled--
		w.parked--
	}
	*w.cellAt(seq) = cell[E]{}
	w.records--
	for w.base < w.next && w.cellAt(w.base).stage == Absent {
		w.base++
	}
}

// Removed returns the records that have left the window, as far as their ranges fit into one frame.
func (w *Window[E]) Removed() (seqs RangeSet, isTruncated bool) {
	if w.base > 0 {
		seqs.Add(0, w.base)
	}
	seq := w.base
	for ; seq < w.next && len(seqs) < wire.RangesMax; seq++ {
		if w.Stage(seq) == Absent {
			seqs.Add(seq, seq+1)
		}
	}
	return seqs, seq < w.next
}
