package receive

import (
	"slices"
	"time"

	"weir/internal/responsecache"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/batching"
	"weir/stream/internal/journal"
	"weir/stream/internal/memory"
	"weir/stream/wire"
)

// receivedBatch holds the encoded records that a receiver has read from its link in one frame. It waits in the inlet's
// queue until the goroutines that call the handler take its records. Records are decoded one at a time, and their slices
// point into Buffer. The buffer is reference counted, and returns to the pool when all records have been handled.
type receivedBatch struct {
	receiver *Receiver
	// The queue holds one reference, and so does each call of the handler that has some of the records.
	memory.SharedBuffer
	// slab is an array with one ack tracker for each record. A tracker counts the record's unacked outputs, so that the
	// record can be acked after the last one.
	slab       *acktrack.Slab
	decoder    wire.Batch
	remaining  int // records not taken yet
	receivedAt time.Time
	lookup     *journal.Lookup // nil unless the records are looked up in the output journal while they wait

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
func (rb *receivedBatch) take() *acktrack.Tracker {
	t := &rb.slab.Trackers[rb.decoder.Count-rb.remaining]
	rb.remaining--
	rb.peeked = false
	return t
}

// receivedQueue has the batches that wait for an inlet's handler, normally at most one for each link. Protected by Inlet.mu.
type receivedQueue []*receivedBatch

func (q receivedQueue) records() (n int) {
	for _, rb := range q {
		n += rb.remaining
	}
	return n
}

// bytes returns the capacity of the queued buffers.
func (q receivedQueue) bytes() (n int) {
	for _, rb := range q {
		n += cap(rb.Buffer.Data)
	}
	return n
}

// dropOldest drops the oldest count of a link's records that no handler has taken.
func (q *receivedQueue) dropOldest(r *Receiver, count uint64) {
	*q = slices.DeleteFunc(*q, func(rb *receivedBatch) bool {
		if rb.receiver != r {
			return false
		}
		if uint64(rb.remaining) <= count {
			count -= uint64(rb.remaining)
			r.bufferedBytes -= cap(rb.Buffer.Data)
			rb.Release()
			return true
		}
		for ; count > 0; count-- {
			if rb.peek() == nil {
				rb.take()
			} else { // The handler loop that peeks next closes the link.
				rb.remaining--
			}
		}
		return false
	})
}

// needsMoreLargeRecords reports whether the queue has only large records, and less than one full Write of them.
func (q receivedQueue) needsMoreLargeRecords() bool {
	bytes := 0
	for _, rb := range q {
		if bytes += cap(rb.Buffer.Data); bytes >= batching.MaxSinkWriteBytes || len(rb.Buffer.Data) < rb.decoder.Count*largeRecordBytes {
			return false
		}
	}
	return true
}

// Limits on how far the links of a sink are read ahead.
const (
	// sinkReadAheadBytes is how much buffer space a link may fill before its sink takes the records. A steady flow
	// arrives in batches of a few records, and with one Write per batch, each would cost an fsync. Full batches are
	// still read one at a time, as for other roles.
	sinkReadAheadBytes = wire.BatchBytes
	// largeRecordBytes is the record size from which links are read further ahead, up to one full Write from all links
	// together. Otherwise each block of lines would cost an fsync.
	largeRecordBytes = 4 << 10
)

// canReadBatch reports whether the link may read its next batch. It normally may once all records of the previous batch
// are taken. A sink also reads ahead while little is queued, so that everything that arrives during one Write goes into
// the next. Work stealing, fast programs and early lookups read ahead too, and so does an exclusive run that awaits a frame.
func (r *Receiver) canReadBatch() bool {
	in := r.inlet
	in.mu.Lock()
	defer in.mu.Unlock()
	// A role with Serial set is a sink. While it lingers, it delays its next Write to collect a larger batch.
	hasCapacity := r.bufferedBytes == 0 || in.cfg.Serial && (r.bufferedBytes < sinkReadAheadBytes || in.linger.Active || in.queue.needsMoreLargeRecords()) ||
		in.stealer.shouldReadAhead() || r.shouldFillBatch() || in.looksUpEarly() && r.bufferedBytes < sinkReadAheadBytes
	return hasCapacity && in.keyed.canReadLink(r) || in.exclusive.awaitsConfirmation(r)
}

// shouldFillBatch reports whether the role runs fast programs, and fewer records are queued than fit into one of their
// batches. Each batch costs a round trip to the program, so records that arrive in small batches should not be handled
// in small batches. The caller must hold inlet.mu.
func (r *Receiver) shouldFillBatch() bool {
	in := r.inlet
	isFast := in.pool.ServiceTime > 0 && in.pool.ServiceTime < responsecache.SlowLineThreshold
	batchRecords := in.pool.SequentialBatchRecords()
	// A role with fixed numbers of handler loops and processes passes records to its programs in batches.
	if isFast && in.cfg.HandlerLoops > 0 && in.cfg.Procs > 0 {
		batchRecords = batching.MaxRecords
	}
	if in.hasSmallInputs { // Their downloads begin when they are read.
		batchRecords = max(batchRecords, maxSmallInputsAhead)
	}
	return int(r.link.Queued()) < batchRecords && r.bufferedBytes < sinkReadAheadBytes
}
