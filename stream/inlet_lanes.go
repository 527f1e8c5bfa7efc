package stream

import (
	"slices"
	"time"
)

// All keys that hash to one slot go to the same node, but they should not have to wait for each other there. Each slot
// is therefore divided into lanes by further bits of the key's hash. A record with a single key occupies one lane, and
// waits only for earlier records in that lane. Any other record, such as a block of lines, has lane 0, which stands for
// all lanes.

// laneSet is a bit set of the lanes of one slot.
type laneSet uint64

// laneMask returns the lanes that a record with the given lane number occupies.
func laneMask(lane uint8) laneSet {
	if lane == 0 {
		return ^laneSet(0)
	}
	return 1 << lane
}

// slotQueue holds the records of one slot that wait at the receiver, and tracks which lanes are in use. Protected by
// Inlet.mu.
type slotQueue struct {
	records     []queuedRecord
	queuedLanes laneSet   // lanes of the queued records; may have stale bits, which nextRunnable clears
	busyLanes   laneSet   // lanes of the records that are in handlers; always empty in a sink
	lastBatch   *Batch    // the batch that last took a record; nil if a handler has returned since
	isReady     bool      // the slot is in keyedIntake.ready, so nextRunnable will find a record
	timerAt     time.Time // when the most recently started timer will check the slot
}

// push appends a record to the queue.
func (q *slotQueue) push(qr queuedRecord) {
	q.records, q.queuedLanes = append(q.records, qr), q.queuedLanes|laneMask(qr.rec.Lane)
}

// nextRunnable returns the index of the first record that a handler may take now. If there is none, it returns -1,
// along with the earliest time at which a record that only waits for its backoff becomes due.
func (q *slotQueue) nextRunnable() (i int, due time.Time) {
	var earlierLanes laneSet
	for i := range q.records {
		if q.queuedLanes&^(earlierLanes|q.busyLanes) == 0 {
			return -1, due // all remaining records are blocked too, so skip scanning a long queue
		}
		qr := &q.records[i]
		switch mask := laneMask(qr.rec.Lane); {
		case mask&(earlierLanes|q.busyLanes) != 0:
		case qr.notBefore.IsZero() || !qr.notBefore.After(time.Now()):
			return i, time.Time{}
		case due.IsZero() || qr.notBefore.Before(due):
			due = qr.notBefore
		}
		earlierLanes |= laneMask(qr.rec.Lane)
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
