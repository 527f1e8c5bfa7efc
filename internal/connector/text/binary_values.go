package text

// The text of a Parquet file spells its binary values, and positions, checksums and read histories count that text. With
// FramingRule.Buffers, only the records differ:
//
//  1. While the Parquet reader spells a value, it also adds the raw bytes to a BinaryValues, with their place in the text.
//  2. The Reader ends a block in the text as usual, except that a line may exceed record-max.
//  3. It replaces each spelled value of the block by a reference to a buffer, and applies record-max to the result.
//
// A text without the spelling would be quicker, but no stored history would match it.

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/zeebo/xxh3"

	"weir/internal/record/docbuffer"
	"weir/stream"
)

// BufferUse says which binary values become buffers. Its values are hashed into stored positions, and must never change.
type BufferUse string

const (
	NoBuffers  BufferUse = ""
	AllBuffers BufferUse = "buffers"
	// LongBuffers leaves values of up to maxShortValueBytes spelled. It is for roles that know the types of their columns, and so
	// get the same bytes either way.
	LongBuffers BufferUse = "long buffers"
)

// maxShortValueBytes covers hashes and IDs, which take a function three times as long as buffers. Stored runs depend on it, so it
// must never change.
const maxShortValueBytes = 256

// WithBuffers returns c configured to emit binary values of Parquet as buffers, from its next generation on.
func WithBuffers(c Config, use BufferUse) Config {
	c.buffers = use
	return c
}

// BinaryValues holds the binary values of one file that were read, but are in no record yet.
type BinaryValues struct {
	use    BufferUse
	from   int64 // the offset of the first unconsumed byte of the text
	values []binaryValue
}

type binaryValue struct {
	start, end int64 // the offsets of its JSON string in the text
	data       []byte
	array      *docbuffer.Descriptor // nil for bytes
}

// NewBinaryValues returns an empty queue for a reader that starts at an offset of the text.
func NewBinaryValues(use BufferUse, from int64) *BinaryValues {
	return &BinaryValues{use: use, from: from}
}

// Add copies a value that is spelled from start to end, if it is to become a buffer. Values must be added in the order of the text.
func (q *BinaryValues) Add(start, end int64, data []byte) {
	if start >= q.from && (q.use == AllBuffers || len(data) > maxShortValueBytes) {
		q.values = append(q.values, binaryValue{start: start, end: end, data: bytes.Clone(data)})
	}
}

// AddArray adds an array that is spelled as a list from start to end, and retains data. It may precede values that were added before.
func (q *BinaryValues) AddArray(start, end int64, d docbuffer.Descriptor, data []byte) {
	if start >= q.from {
		i, _ := slices.BinarySearchFunc(q.values, start, func(v binaryValue, start int64) int { return cmp.Compare(v.start, start) })
		q.values = slices.Insert(q.values, i, binaryValue{start, end, data, &d})
	}
}

// skipTo drops the values before an offset.
func (q *BinaryValues) skipTo(offset int64) {
	n := 0
	for n < len(q.values) && q.values[n].start < offset {
		n++
	}
	q.from, q.values = offset, slices.Delete(q.values, 0, n)
}

// A BinarySource is a Source that may read Parquet. No record may span two of its files.
type BinarySource interface {
	// BinaryValues returns those of the file with the first unconsumed byte, or nil, and the offset of that byte in the file's text.
	BinaryValues() (_ *BinaryValues, offset int64)
}

// binaryValues returns the values from the pending bytes on, or nil if the reader's records have no buffers.
func (r *Reader) binaryValues() *BinaryValues {
	src, isBinary := r.src.(BinarySource)
	if !isBinary || r.rule.Buffers == NoBuffers {
		return nil
	}
	q, offset := src.BinaryValues()
	if q != nil {
		q.skipTo(offset)
	}
	return q
}

// referenceBytes is the size of what replaces a spelled value.
var referenceBytes = len(new(docbuffer.Buffer).AppendReference(nil))

// takeRecord returns the record for as many lines of block as fit into one, and their size in block. That is 0 if the first
// line is too long. A line of block may exceed recordMax only if it is the only one.
func (q *BinaryValues) takeRecord(block []byte, recordMax int) (_ stream.Out, n int) {
	var count, bodyBytes, dataBytes int // of the first n bytes
	for line := range bytes.Lines(block) {
		next := count
		for bodyBytes += len(line); next < len(q.values) && q.values[next].start < q.from+int64(n+len(line)); next++ {
			v := &q.values[next]
			bodyBytes, dataBytes = bodyBytes+referenceBytes-int(v.end-v.start), dataBytes+len(v.data)
		}
		// Without values, the block keeps the size that its rule has allowed.
		if bodyBytes-1 > recordMax && (next > 0 || n == 0) || dataBytes > docbuffer.MaxBytes {
			if n == 0 && len(line)-1 <= recordMax { // The line has so many short values that it fits only if they are spelled.
				n = len(line)
			}
			break
		}
		n, count = n+len(line), next
	}
	return q.replaceValues(bytes.TrimSuffix(block[:n], newline), q.values[:count]), n
}

// replaceValues returns the record for lines that have the given values.
func (q *BinaryValues) replaceValues(lines []byte, values []binaryValue) stream.Out {
	if len(values) == 0 {
		return stream.Out{Body: lines}
	}
	// The IDs depend on all other text of the record, which therefore cannot contain one.
	var seed uint64
	copied, size := int64(0), len(lines)
	for _, v := range values {
		seed, copied = xxh3.HashSeed(lines[copied:v.start-q.from], seed), v.end-q.from
		size += referenceBytes - int(v.end-v.start)
	}
	seed, copied = xxh3.HashSeed(lines[copied:], seed), 0
	out := stream.Out{Body: make([]byte, 0, size), Buffers: docbuffer.NewSet()}
	for _, v := range values {
		buffer := docbuffer.New(seed, *cmp.Or(v.array, &docbuffer.Descriptor{Kind: docbuffer.Bytes, Spelled: true}), v.data)
		out.Buffers.Add(&buffer)
		out.Body, copied = buffer.AppendReference(append(out.Body, lines[copied:v.start-q.from]...)), v.end-q.from
	}
	out.Body = append(out.Body, lines[copied:]...)
	return out
}
