package receive

import (
	"slices"
	"time"

	"weir/stream/internal/link"
)

// slotQueue holds the records of one slot that wait at the receiver, and tracks which lanes are in use. Protected by
// Inlet.mu.
type slotQueue struct {
	records     []queuedRecord
	queuedLanes link.LaneSet // lanes of the queued records; may have stale bits, which nextRunnable clears
	// busyLanes has the lanes of the records that are in handlers. A sink marks none as busy, because it writes records in
	// order anyway.
	busyLanes link.LaneSet
	// lastBatch is the batch that last took a record of the slot, or nil if a handler has returned since. While that batch
	// is being filled, a record whose lane is busy can be left for the next batch instead of being queued here.
	lastBatch *handlerBatch
	isReady   bool      // the slot is on the inlet's list of slots that have a record which a handler may take now
	timerAt   time.Time // when the latest timer fires that wakes the slot at the end of a record's backoff
}

// push appends a record to the queue.
func (q *slotQueue) push(qr queuedRecord) {
	q.records, q.queuedLanes = append(q.records, qr), q.queuedLanes|link.LaneMask(qr.rec.Lane)
}

// nextRunnable returns the index of the first record that a handler may take now. If there is none, it returns -1,
// along with the earliest time at which a record that only waits for its backoff becomes due.
func (q *slotQueue) nextRunnable() (i int, due time.Time) {
	var earlierLanes link.LaneSet
	for i := range q.records {
		if q.queuedLanes&^(earlierLanes|q.busyLanes) == 0 {
			return -1, due // all remaining records are blocked too, so skip scanning a long queue
		}
		qr := &q.records[i]
		switch mask := link.LaneMask(qr.rec.Lane); {
		case mask&(earlierLanes|q.busyLanes) != 0:
		case qr.notBefore.IsZero() || !qr.notBefore.After(time.Now()):
			return i, time.Time{}
		case due.IsZero() || qr.notBefore.Before(due):
			due = qr.notBefore
		}
		earlierLanes |= link.LaneMask(qr.rec.Lane)
	}
	q.queuedLanes = earlierLanes
	return -1, due
}

// removeAt removes the record at index i from the queue.
func (q *slotQueue) removeAt(i int) {
	if i > 0 || len(q.records) == 1 { // deleting the only record keeps the capacity for the next one
		q.records = slices.Delete(q.records, i, i+1)
	} else {
		q.records[0] = queuedRecord{} // drop the references to its buffers
		q.records = q.records[1:]
	}
	if len(q.records) == 0 {
		q.queuedLanes = 0
	}
}

// removeFromLink removes all records that arrived on the link r.
func (q *slotQueue) removeFromLink(r *Receiver) {
	if q.records = slices.DeleteFunc(q.records, func(qr queuedRecord) bool { return qr.receiver == r }); len(q.records) == 0 {
		q.queuedLanes = 0
	}
}
