package wire

import (
	"encoding/binary"
	"fmt"
)

// A compressed batch travels as PART frames, with no other frame between them. Each has the next PartBytes of the batch's body, or the
// rest, compressed by itself. So neither end needs a second buffer of a large record's size. The body of a PART is its codec (1 byte),
// the size of the whole batch's body (4 bytes), and the compressed bytes.
const (
	// PartBytes is how much of a batch one PART has, before compression.
	PartBytes = BatchBytes
	// PartPrefix is how many bytes of a PART frame come before the compressed ones.
	PartPrefix = HeaderBytes + 5
	// PartFrameMax is the limit of a whole PART frame. It has room for what a codec adds to bytes that do not shrink.
	PartFrameMax = PartPrefix + PartBytes + 1<<10
)

// Codec says how a PART is compressed.
type Codec byte

// The codecs. Each PART is one block of s2, or one frame of zstd.
const (
	CodecS2   Codec = 1
	CodecZstd Codec = 2
)

// Part is a piece of a compressed batch.
type Part struct {
	Codec      Codec
	BatchBytes int    // of the whole batch's body, expanded
	Data       []byte // a part of the frame
}

// FinishPart fills in the prefix of a whole PART frame in b.
func FinishPart(b []byte, c Codec, batchBytes int) {
	PutHeader(b, TypePart, len(b)-HeaderBytes)
	b[HeaderBytes] = byte(c)
	binary.BigEndian.PutUint32(b[HeaderBytes+1:], uint32(batchBytes))
}

// ParsePart reads the body of a PART. It refuses a batch that is larger than a BATCH frame may be.
func ParsePart(body []byte, recordMax int) (Part, error) {
	if len(body) < PartPrefix-HeaderBytes {
		return Part{}, ErrShort
	}
	c, n := Codec(body[0]), binary.BigEndian.Uint32(body[1:])
	switch {
	case n > uint32(batchBytesMax(recordMax)):
		return Part{}, fmt.Errorf("compressed batch of %d bytes: %w", n, ErrLarge)
	case n < batchHeaderBytes || c != CodecS2 && c != CodecZstd:
		return Part{}, fmt.Errorf("batch of %d bytes with codec %d: %w", n, c, ErrBad)
	}
	return Part{c, int(n), body[PartPrefix-HeaderBytes:]}, nil
}
