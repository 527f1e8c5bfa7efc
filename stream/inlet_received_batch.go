package stream

import (
	"slices"
	"sync/atomic"
	"time"

	"weir/stream/wire"
)

// receivedBatch holds the encoded records that a receiver has read from its link in one frame. It waits in the inlet's
// queue until the goroutines that call the handler take its records. Records are decoded one at a time, and their slices
// point into buffer. The buffer is reference counted, and returns to the pool when all records have been handled.
type receivedBatch struct {
	receiver *Receiver
	buffer   *batchBuffer
	// slab is an array with one ack tracker for each record. A tracker counts the record's unacked outputs, so that the
	// record can be acked after the last one.
	slab       *trackerSlab
	decoder    wire.Batch
	remaining  int // records not taken yet
	receivedAt time.Time
	refs       atomic.Int32 // one for the queue, and one for each call of the handler that has some of the records

	rec     wire.Record // the next record; valid if peeked is set
	peeked  bool
	peekErr error // why rec could not be decoded
}

// peek decodes the next record into rb.rec, unless it is already there.
func (rb *receivedBatch) peek() error {
	if !rb.peeked {
		rb.peeked, rb.peekErr = true, rb.decoder.Next(&rb.rec)
	}
	return rb.peekErr
}

// take consumes the peeked record and returns its ack tracker.
func (rb *receivedBatch) take() *ackTracker {
	t := &rb.slab.trackers[rb.decoder.Count-rb.remaining]
	rb.remaining--
	rb.peeked = false
	return t
}

// release drops one reference, and returns the buffer to the pool with the last one.
func (rb *receivedBatch) release(budget *Budget) {
	if rb.refs.Add(-1) == 0 {
		budget.buffers.put(rb.buffer)
	}
}

// receivedQueue has the batches that wait for an inlet's handler, normally at most one for each link. Protected by Inlet.mu.
type receivedQueue []*receivedBatch

func (q receivedQueue) records() (n int) {
	for _, rb := range q {
		n += rb.remaining
	}
	return n
}

// dropLink drops the records of a link that no handler has taken.
func (q *receivedQueue) dropLink(r *Receiver, budget *Budget) {
	*q = slices.DeleteFunc(*q, func(rb *receivedBatch) bool {
		if rb.receiver == r {
			rb.release(budget)
		}
		return rb.receiver == r
	})
}

// needsMoreLargeRecords reports whether the queue has only large records, and less than one full Write of them.
func (q receivedQueue) needsMoreLargeRecords() bool {
	bytes := 0
	for _, rb := range q {
		if bytes += cap(rb.buffer.data); bytes >= maxSinkWriteBytes || len(rb.buffer.data) < rb.decoder.Count*largeRecordBytes {
			return false
		}
	}
	return true
}
