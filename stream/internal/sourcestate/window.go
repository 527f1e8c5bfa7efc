// Package sourcestate has the state of a source, which reads one partition of a tap: its unacked records, the receipts
// for its acked ones, and the gate at which it pauses.
package sourcestate

// MaxSpan limits the number of records from a source's low-water mark to its newest record. It is large, so
// that one stuck record does not stop the tap immediately.
const MaxSpan = 1 << 20

// Window tracks the records of a source from the low-water mark (Low) up to the next sequence number (Next), in a
// ring buffer. Protected by Source.mu.
type Window struct {
	Low, Next uint64
	ring      []Record
	Position  []byte // the position just before the record Low
}

// Record is the state of one record in a Window.
type Record struct {
	Position []byte
	Receipt  uint64 // its ack receipt, or 0 for none
	acked    bool
}

func (w *Window) EntryAt(seq uint64) *Record { return &w.ring[seq&uint64(len(w.ring)-1)] }

// Push adds a record, and returns its sequence number.
func (w *Window) Push(position []byte, receipt uint64) uint64 {
	if w.Next-w.Low == uint64(len(w.ring)) {
		ring := make([]Record, max(1024, 2*len(w.ring)))
		for seq := w.Low; seq < w.Next; seq++ {
			ring[seq&uint64(len(ring)-1)] = *w.EntryAt(seq)
		}
		w.ring = ring
	}
	seq := w.Next
	*w.EntryAt(seq) = Record{Position: position, Receipt: receipt}
	w.Next++
	return seq
}

// MarkAcked marks the records [lo, hi) as acked, and reports whether the low-water mark has advanced.
func (w *Window) MarkAcked(lo, hi uint64) (advanced bool) {
	for seq := lo; seq < hi; seq++ {
		w.EntryAt(seq).acked = true
	}
	for w.Low < w.Next && w.EntryAt(w.Low).acked {
		w.Position = w.EntryAt(w.Low).Position
		*w.EntryAt(w.Low) = Record{}
		w.Low++
		advanced = true
	}
	return advanced
}
