package stream

// Limits of a link's window on a LAN. distance.go raises them for far links.
const (
	// windowRecords is the most un-acked records of a link.
	windowRecords = 4096
	// windowBytes is the most bytes its un-acked records pin; one larger record may be alone.
	windowBytes = 8 << 20
	// windowSpan is the most link seqs from the oldest un-acked record to the newest, so that
	// one slow record stops its link only after 16 windows.
	windowSpan = 16 * windowRecords
)

// entry is one un-acked record in the window of a link. It is in use exactly while t is not nil. Then it counts once in t.left, and
// once in c.live. An entry that is trailed and handled is parked: it may wait for other records at a role that gathers, so it counts in
// window.parked, and neither against windowRecords nor in the inflight of its slot.
type entry struct {
	parent
	c         *chunk // This chunk keeps the record's bytes.
	bytes     uint32
	handled   bool   // The receiver's handler has returned, and the latency is counted.
	again     bool   // The record was sent before, and was nacked or its link ended.
	trailed   bool   // The record has a trail.
	scans     uint16 // So often Sender.scan has found that another record of its group is acked.
	keyed     bool   // Its edge has a key. Only then are slot and lane set.
	slot      uint8
	lane      uint8
	suspicion *suspicion // It is nil unless a node died that had the record.
}

// window is the un-acked records of a link, by link seq. It is pure, and panics on misuse. Its ring grows with the span in use,
// up to windowSpan entries and twice extra.
type window struct {
	base, next uint64 // un-acked records are within [base, next)
	records    int
	parked     int // of these, trailed and handled
	extra      int // records beyond windowRecords that a far link may have
	ring       []entry
}

func (w *window) at(seq uint64) *entry { return &w.ring[seq&uint64(len(w.ring)-1)] }

// full reports whether no record may be added.
func (w *window) full() bool {
	return w.records-w.parked >= windowRecords+w.extra || w.next-w.base >= uint64(windowSpan+2*w.extra) && w.parked == 0
}

// add gives a record the next link seq. The caller fills in the rest of its entry.
func (w *window) add(from parent) (seq uint64) {
	if w.full() {
		panic("stream: window overrun")
	}
	if w.next-w.base == uint64(len(w.ring)) {
		w.grow()
	}
	seq = w.next
	w.at(seq).parent = from
	w.next++
	w.records++
	return seq
}

func (w *window) grow() {
	ring := make([]entry, max(64, 2*len(w.ring)))
	for seq := w.base; seq < w.next; seq++ {
		ring[seq&uint64(len(ring)-1)] = *w.at(seq)
	}
	w.ring = ring
}

// free takes a record out and returns its entry; false when it is not there.
func (w *window) free(seq uint64) (entry, bool) {
	if seq < w.base || seq >= w.next {
		return entry{}, false
	}
	s := *w.at(seq)
	if s.t == nil {
		return entry{}, false
	}
	*w.at(seq) = entry{}
	w.records--
	for w.base < w.next && w.at(w.base).t == nil {
		w.base++
	}
	return s, true
}
