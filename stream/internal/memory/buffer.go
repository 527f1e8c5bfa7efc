package memory

import (
	"sync"
	"sync/atomic"
	"time"

	"weir/stream/wire"
)

// Buffer holds one encoded batch of records for one link. A sender appends records to it, writes it to the
// connection, and then retains it until all its records are acked. The bytes that were written thus double as the copy
// for redelivery, and records are decoded again only if they must be resent. Receivers read frames into Buffers
// too.
type Buffer struct {
	Data   []byte     // a complete BATCH frame after FinishFrame; its capacity counts against the node's memory budget
	coder  wire.Coder // state of the delta encoding of record IDs
	Seqs   []uint64   // link sequence numbers of the records, ascending
	SentAt time.Time  // when the link's writer goroutine took the batch

	Unacked      int // number of records not acked yet
	UnackedBytes int
	// HasSequenced is set if some record has a sequence path. Such a record is bound for a merge or an ordered role, and
	// may wait there for other records.
	HasSequenced bool
	HasPacked    bool // some record is a document with buffers
	// users counts the Buffers that have the same Data. It is nil unless Share was called.
	users   *atomic.Int32
	Writing bool // in use by the writer goroutine, so the buffer must not be freed or compacted

	// Held does the memory and disk accounting for a buffer that is spilled to disk, or that a receiver retains. For any
	// other buffer it is nil, and its methods do nothing.
	Held *Held

	// DecodeRecord keeps its position here between calls. DecodedCount is the number of records that decoder has read.
	// Setting it to 0 makes the next call start at the first record.
	DecodedCount int
	decoder      wire.Batch
}

// bufferSizeClasses are the capacities of pooled buffers, in bytes. The first four grow by factors of four, up to the
// size limit of a batch of several records. The larger ones are for a batch of one large record: an image, a full block of text
// (512 KiB plus the rest of its last line), the blocks of up to 4 MiB that programs receive, and records of up to
// 16 MiB. Still larger buffers are allocated at their exact size.
var bufferSizeClasses = [...]int{
	2 << 10, 8 << 10, 32 << 10, wire.BatchBytes, 152 << 10, 200 << 10, 272 << 10, 400 << 10,
	640 << 10, 784 << 10, 1040 << 10, 1552 << 10, 2064 << 10, 3088 << 10, 4112 << 10,
	5136 << 10, 6160 << 10, 8208 << 10, 10256 << 10, 12304 << 10, 14352 << 10, 16400 << 10,
}

// BufferPool has a pool of free buffers for each size class.
type BufferPool [len(bufferSizeClasses)]sync.Pool

// BufferCapacityFor returns the capacity of the buffer that the pool provides for n bytes.
func BufferCapacityFor(n int) int {
	for _, size := range bufferSizeClasses {
		if n <= size {
			return size
		}
	}
	return n
}

// Get returns an empty buffer with a capacity of at least n bytes.
func (p *BufferPool) Get(n int) *Buffer {
	for i, size := range bufferSizeClasses {
		if n <= size {
			if buf, _ := p[i].Get().(*Buffer); buf != nil {
				return buf
			}
			n = size
			break
		}
	}
	return NewBuffer(n)
}

// NewBuffer allocates a buffer with a capacity of exactly n bytes, bypassing the pool. Its first wire.BatchPrefix
// bytes are reserved for the header that FinishFrame fills in.
func NewBuffer(n int) *Buffer { return &Buffer{Data: make([]byte, wire.BatchPrefix, n)} }

// Put frees a buffer. The buffer is reused if it is in memory and its capacity matches a size class.
func (p *BufferPool) Put(buf *Buffer) {
	if buf.Held.Release(); buf.Held.OnDisk() || buf.users != nil && buf.users.Add(-1) > 0 {
		return
	}
	for i, size := range bufferSizeClasses {
		if cap(buf.Data) == size {
			*buf = Buffer{Data: buf.Data[:wire.BatchPrefix], Seqs: buf.Seqs[:0]}
			p[i].Put(buf)
			return
		}
	}
}

// Share returns a second buffer with the same memory, which is reused once both have been freed. Neither may change it any more. Share
// may be called once.
func (buf *Buffer) Share() *Buffer {
	buf.users = new(atomic.Int32)
	buf.users.Store(2)
	return &Buffer{Data: buf.Data, users: buf.users}
}

// AppendRecord encodes r into the buffer under the link sequence number seq, and returns its encoded size.
func (buf *Buffer) AppendRecord(seq uint64, r *wire.Record) (bytes int) {
	before := len(buf.Data)
	buf.Data = buf.coder.Append(buf.Data, r)
	buf.Seqs = append(buf.Seqs, seq)
	buf.DecodedCount = 0 // the decoder's view of data lacks this record
	bytes = len(buf.Data) - before
	buf.Unacked++
	buf.UnackedBytes += bytes
	return bytes
}

// ReplaceRecord replaces the buffer's only record with r. It is only for a buffer that stores a queued record until a
// link can take it, and not for one that is written to a link.
func (buf *Buffer) ReplaceRecord(r *wire.Record) {
	buf.Data = new(wire.Coder).Append(buf.Data[:wire.BatchPrefix], r)
	buf.DecodedCount = 0
}

// FinishFrame fills in the header of the BATCH frame. creditSpent tells the receiver that this batch uses up the link's
// credit.
func (buf *Buffer) FinishFrame(creditSpent bool) {
	wire.FinishBatch(buf.Data, buf.Seqs[0], len(buf.Seqs), creditSpent)
}

// DecodeRecord decodes the record with the link sequence number seq into r. The slices of r point into the buffer. A
// series of calls with ascending seq decodes each record only once.
func (buf *Buffer) DecodeRecord(seq uint64, r *wire.Record) {
	if buf.DecodedCount == 0 || buf.Seqs[buf.DecodedCount-1] >= seq {
		buf.DecodedCount, buf.decoder = 0, wire.Records(buf.Data[wire.BatchPrefix:], len(buf.Seqs))
	}
	for buf.DecodedCount == 0 || buf.Seqs[buf.DecodedCount-1] < seq {
		if err := buf.decoder.Next(r); err != nil {
			panic("stream: a chunk that we wrote has a broken record: " + err.Error())
		}
		buf.DecodedCount++
	}
	// A buffer that is spilled to disk is memory-mapped. Let the kernel drop the pages that decoding has read in.
	buf.Held.DropPages()
}

// ForEachRecord calls f for each record in order, until f returns false. The record's slices point into the buffer.
func (buf *Buffer) ForEachRecord(f func(seq uint64, r *wire.Record) bool) {
	defer buf.Held.DropPages()
	decoder := wire.Records(buf.Data[wire.BatchPrefix:], len(buf.Seqs))
	var r wire.Record
	for _, seq := range buf.Seqs {
		if err := decoder.Next(&r); err != nil {
			panic("stream: a chunk that we wrote has a broken record: " + err.Error())
		}
		if !f(seq, &r) {
			return
		}
	}
}

// MoveTo makes the buffer use data, which is a copy of its bytes.
func (buf *Buffer) MoveTo(data []byte) {
	buf.Data, buf.DecodedCount, buf.decoder = data, 0, wire.Batch{}
}

// SharedBuffer is a pooled Buffer into which several records point. It is reference counted, and safe for concurrent use.
type SharedBuffer struct {
	Buffer *Buffer
	Pool   *BufferPool
	refs   atomic.Int32
}

// Retain takes a reference.
func (s *SharedBuffer) Retain() { s.refs.Add(1) }

// Release drops a reference, and returns the buffer to the pool with the last one.
func (s *SharedBuffer) Release() {
	if s.refs.Add(-1) == 0 {
		s.Pool.Put(s.Buffer)
	}
}
