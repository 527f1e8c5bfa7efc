package stream

import (
	"sync"
	"time"

	"weir/stream/wire"
)

// batchBuffer holds one encoded batch of records for one link. A sender appends records to it, writes it to the
// connection, and then retains it until all its records are acked. The bytes that were written thus double as the copy
// for redelivery, and records are decoded again only if they must be resent. Receivers read frames into batchBuffers
// too.
type batchBuffer struct {
	data   []byte     // a complete BATCH frame after finishFrame; its capacity counts against the node's memory budget
	coder  wire.Coder // state of the delta encoding of record IDs
	seqs   []uint64   // link sequence numbers of the records, ascending
	sentAt time.Time  // when the link's writer goroutine took the batch

	unacked      int // number of records not acked yet
	unackedBytes int
	// hasSequenced is set if some record has a sequence path. Such a record is bound for a merge or an ordered role, and
	// may wait there for other records.
	hasSequenced bool
	writing      bool // in use by the writer goroutine, so the buffer must not be freed or compacted

	// held does the memory and disk accounting for a buffer that is spilled to disk, or that a receiver retains. For any
	// other buffer it is nil, and its methods do nothing.
	held *heldBuffer

	// decodeRecord keeps its position here between calls. decodedCount is the number of records that decoder has read.
	// Setting it to 0 makes the next call start at the first record.
	decodedCount int
	decoder      wire.Batch
}

// bufferSizeClasses are the capacities of pooled buffers, in bytes. The first four grow by factors of four, up to the
// size limit of a batch of several records. The larger ones are for a batch of one large record: a full block of text
// (512 KiB plus the rest of its last line), the blocks of up to 4 MiB that programs receive, and records of up to
// 16 MiB. Still larger buffers are allocated at their exact size.
var bufferSizeClasses = [...]int{
	2 << 10, 8 << 10, 32 << 10, wire.BatchBytes, 640 << 10, 784 << 10, 1040 << 10, 1552 << 10, 2064 << 10, 3088 << 10, 4112 << 10,
	5136 << 10, 6160 << 10, 8208 << 10, 10256 << 10, 12304 << 10, 14352 << 10, 16400 << 10,
}

// bufferPool has a pool of free buffers for each size class.
type bufferPool [len(bufferSizeClasses)]sync.Pool

// bufferCapacityFor returns the capacity of the buffer that the pool provides for n bytes.
func bufferCapacityFor(n int) int {
	for _, size := range bufferSizeClasses {
		if n <= size {
			return size
		}
	}
	return n
}

// get returns an empty buffer with a capacity of at least n bytes.
func (p *bufferPool) get(n int) *batchBuffer {
	for i, size := range bufferSizeClasses {
		if n <= size {
			if buf, _ := p[i].Get().(*batchBuffer); buf != nil {
				return buf
			}
			n = size
			break
		}
	}
	return newBatchBuffer(n)
}

// newBatchBuffer allocates a buffer with a capacity of exactly n bytes, bypassing the pool. Its first wire.BatchPrefix
// bytes are reserved for the header that finishFrame fills in.
func newBatchBuffer(n int) *batchBuffer { return &batchBuffer{data: make([]byte, wire.BatchPrefix, n)} }

// put frees a buffer. The buffer is reused if it is in memory and its capacity matches a size class.
func (p *bufferPool) put(buf *batchBuffer) {
	if buf.held.release(); buf.held.onDisk() {
		return
	}
	for i, size := range bufferSizeClasses {
		if cap(buf.data) == size {
			*buf = batchBuffer{data: buf.data[:wire.BatchPrefix], seqs: buf.seqs[:0]}
			p[i].Put(buf)
			return
		}
	}
}

// appendRecord encodes r into the buffer under the link sequence number seq, and returns its encoded size.
func (buf *batchBuffer) appendRecord(seq uint64, r *wire.Record) (bytes int) {
	before := len(buf.data)
	buf.data = buf.coder.Append(buf.data, r)
	buf.seqs = append(buf.seqs, seq)
	buf.decodedCount = 0 // the decoder's view of data lacks this record
	bytes = len(buf.data) - before
	buf.unacked++
	buf.unackedBytes += bytes
	return bytes
}

// replaceRecord replaces the buffer's only record with r. It is only for a buffer that stores a queued record until a
// link can take it, and not for one that is written to a link.
func (buf *batchBuffer) replaceRecord(r *wire.Record) {
	buf.data = new(wire.Coder).Append(buf.data[:wire.BatchPrefix], r)
	buf.decodedCount = 0
}

// finishFrame fills in the header of the BATCH frame. creditSpent tells the receiver that this batch uses up the link's
// credit.
func (buf *batchBuffer) finishFrame(creditSpent bool) {
	wire.FinishBatch(buf.data, buf.seqs[0], len(buf.seqs), creditSpent)
}

// decodeRecord decodes the record with the link sequence number seq into r. The slices of r point into the buffer. A
// series of calls with ascending seq decodes each record only once.
func (buf *batchBuffer) decodeRecord(seq uint64, r *wire.Record) {
	if buf.decodedCount == 0 || buf.seqs[buf.decodedCount-1] >= seq {
		buf.decodedCount, buf.decoder = 0, wire.Records(buf.data[wire.BatchPrefix:], len(buf.seqs))
	}
	for buf.decodedCount == 0 || buf.seqs[buf.decodedCount-1] < seq {
		if err := buf.decoder.Next(r); err != nil {
			panic("stream: a chunk that we wrote has a broken record: " + err.Error())
		}
		buf.decodedCount++
	}
	// A buffer that is spilled to disk is memory-mapped. Let the kernel drop the pages that decoding has read in.
	buf.held.dropPages()
}

// forEachRecord calls f for each record in order, until f returns false. The record's slices point into the buffer.
func (buf *batchBuffer) forEachRecord(f func(seq uint64, r *wire.Record) bool) {
	defer buf.held.dropPages()
	decoder := wire.Records(buf.data[wire.BatchPrefix:], len(buf.seqs))
	var r wire.Record
	for _, seq := range buf.seqs {
		if err := decoder.Next(&r); err != nil {
			panic("stream: a chunk that we wrote has a broken record: " + err.Error())
		}
		if !f(seq, &r) {
			return
		}
	}
}
