package stream

// The limits of a link's send window on a LAN. link_distance.go raises them for links with a long round-trip time.
const (
	// maxWindowRecords limits the unacked records of a link.
	maxWindowRecords = 4096
	// maxWindowBytes limits the memory that the unacked records of a link occupy. A single larger record is allowed.
	maxWindowBytes = 8 << 20
	// maxWindowSpan limits the distance in link sequence numbers from the oldest unacked record to the newest. While one slow
	// record stays unacked, the link can thus send 16 full windows of later records before it must stop.
	maxWindowSpan = 16 * maxWindowRecords
)

// windowEntry is one unacked record in a sendWindow. The record is an output of some input record, whose ack must wait
// for it. The embedded ackParent has the field tracker, which points to that input's count of unacked outputs. An entry
// is in use exactly while tracker is not nil, and then holds one reference to the tracker and one to buffer.
//
// A downstream merge or ordered role may hold a record for a long time, until the records that belong with it arrive.
// That is possible once the flags sequenced and handled are both set, and the entry is then called parked. A parked entry
// must not block the records that it waits for. It therefore does not count against maxWindowRecords, and on a keyed edge
// it does not count as in flight.
type windowEntry struct {
	ackParent
	buffer      *batchBuffer // holds the encoded record
	bytes       uint32
	handled     bool // the receiver has reported that its handler has returned for the record
	redelivered bool // the record was sent before, and was nacked or lost with its link
	sequenced   bool // the record carries a sequence path for a downstream merge or ordered role
	// scansSinceGroupAcked counts how often the periodic Sender.scanParked has found this record unacked, although a record
	// that a downstream role acks together with it has been acked.
	scansSinceGroupAcked uint16
	keyed                bool          // the edge has a key; only then are slot and lane set
	slot                 uint8         // hash bucket of the record's key
	lane                 uint8         // finer hash bucket within the slot; the receiver may handle different lanes concurrently
	crashes              *crashHistory // nil unless a node died while it had the record
}

// sendWindow holds the unacked records of a link, indexed by link sequence number. A sender retains them so that it can
// resend them on another link. Records are added in order, and may be acked in any order.
//
// The entries are in a ring buffer, which grows with the distance from base to next. That distance is limited to
// maxWindowSpan plus twice extraRecords, except while a record is parked. sendWindow panics on misuse. Protected by
// Outlet.mu.
type sendWindow struct {
	base, next   uint64 // all unacked records are in [base, next)
	records      int    // entries in use
	parked       int    // entries in use that are parked
	extraRecords int    // records beyond maxWindowRecords that a long-distance link may have
	ring         []windowEntry
}

func (w *sendWindow) entryAt(seq uint64) *windowEntry { return &w.ring[seq&uint64(len(w.ring)-1)] }

// isFull reports whether no record may be added.
func (w *sendWindow) isFull() bool {
	return w.records-w.parked >= maxWindowRecords+w.extraRecords || w.next-w.base >= uint64(maxWindowSpan+2*w.extraRecords) && w.parked == 0
}

// add assigns the next link sequence number to a record. The caller fills in the rest of its entry.
func (w *sendWindow) add(parent ackParent) (seq uint64) {
	if w.isFull() {
		panic("stream: window overrun")
	}
	if w.next-w.base == uint64(len(w.ring)) {
		w.grow()
	}
	seq = w.next
	w.entryAt(seq).ackParent = parent
	w.next++
	w.records++
	return seq
}

func (w *sendWindow) grow() {
	ring := make([]windowEntry, max(64, 2*len(w.ring)))
	for seq := w.base; seq < w.next; seq++ {
		ring[seq&uint64(len(ring)-1)] = *w.entryAt(seq)
	}
	w.ring = ring
}

// remove removes a record, and returns its entry. It reports false if the record is not in the window.
func (w *sendWindow) remove(seq uint64) (windowEntry, bool) {
	if seq < w.base || seq >= w.next {
		return windowEntry{}, false
	}
	entry := *w.entryAt(seq)
	if entry.tracker == nil {
		return windowEntry{}, false
	}
	*w.entryAt(seq) = windowEntry{}
	w.records--
	for w.base < w.next && w.entryAt(w.base).tracker == nil {
		w.base++
	}
	return entry, true
}
