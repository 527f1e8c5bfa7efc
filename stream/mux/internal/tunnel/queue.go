package tunnel

import "sync"

const (
	// maxQueuedUrgentBytes and maxQueuedDataBytes bound the two queues of a tunnel, and those of the PacketConn.
	maxQueuedUrgentBytes = 256 << 10
	maxQueuedDataBytes   = 1 << 20
	// maxBatchBytes is the most that is written to a tunnel in one call.
	maxBatchBytes = 64 << 10
)

// batch holds complete, encoded frames.
type batch struct{ bytes []byte }

var batchPool = sync.Pool{New: func() any { return new(batch) }}

func (b *batch) release() {
	b.bytes = b.bytes[:0]
	batchPool.Put(b)
}

// frameQueue is a first-in, first-out queue of frames, which are grouped into batches. Its owner synchronizes access.
type frameQueue struct {
	batches []*batch
	bytes   int
}

// push appends a copy of f, and returns false instead if the queue would exceed limit bytes.
func (q *frameQueue) push(f *frame, limit int) bool {
	if q.bytes+f.size() > limit {
		return false
	}
	// A small limit indicates a slow network, on which a large batch would delay the urgent frames that follow it.
	batchBytes := min(maxBatchBytes, limit/4)
	if n := len(q.batches); n == 0 || len(q.batches[n-1].bytes)+f.size() > batchBytes {
		q.batches = append(q.batches, batchPool.Get().(*batch))
	}
	last := q.batches[len(q.batches)-1]
	last.bytes = f.appendTo(last.bytes)
	q.bytes += f.size()
	return true
}

// pop removes the oldest batch, which the caller must release. It returns nil if the queue is empty.
func (q *frameQueue) pop() *batch {
	if len(q.batches) == 0 {
		return nil
	}
	first := q.batches[0]
	q.batches[0] = nil
	q.batches = q.batches[1:]
	q.bytes -= len(first.bytes)
	return first
}
