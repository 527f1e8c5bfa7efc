package wire

import (
	"encoding/binary"
	"fmt"
)

// A link sends a batch of records either uncompressed, in one frame of type BATCH, or compressed, in one or more frames of
// type PART. The name is unrelated to the parts of a fork.
//
// To compress a batch, the sender splits what would be the body of its BATCH frame into chunks of PartBytes, and sends
// each chunk in one PART, with no other frame between them. Each chunk is compressed independently. Both ends therefore
// need a buffer for only one compressed chunk, however large a record is.
//
// The body of a PART consists of the codec (1 byte), the uncompressed size of the entire batch body (4 bytes), and
// the compressed data.
const (
	// PartBytes is the maximum number of uncompressed bytes in one PART. It equals the size limit of a batch with several
	// records, so only a batch with a single large record needs more than one PART.
	PartBytes = BatchBytes
	// PartPrefix is the number of bytes in a PART frame before the compressed data.
	PartPrefix = HeaderBytes + 5
	// PartFrameMax is the maximum size of a PART frame, including its header. It allows for a codec's overhead on
	// incompressible data.
	PartFrameMax = PartPrefix + PartBytes + 1<<10
)

// Codec identifies the compression algorithm of a PART.
type Codec byte

// The codecs. The data of each PART is a complete unit of its codec: a block of S2, an extension of Snappy, or a
// Zstandard frame.
const (
	CodecS2   Codec = 1
	CodecZstd Codec = 2
)

// Part is one chunk of a compressed batch.
type Part struct {
	Codec      Codec
	BatchBytes int    // uncompressed size of the entire batch body
	Data       []byte // the compressed data, which aliases the frame
}

// FinishPart fills in the first PartPrefix bytes of b, which must hold a complete PART frame.
func FinishPart(b []byte, c Codec, batchBytes int) {
	PutHeader(b, TypePart, len(b)-HeaderBytes)
	b[HeaderBytes] = byte(c)
	binary.BigEndian.PutUint32(b[HeaderBytes+1:], uint32(batchBytes))
}

// ParsePart decodes the body of a PART. It rejects a batch that would be too large to be sent uncompressed. That limit
// depends on maxRecordBytes, the size of the largest record that the link allows.
func ParsePart(body []byte, maxRecordBytes int) (Part, error) {
	if len(body) < PartPrefix-HeaderBytes {
		return Part{}, ErrShort
	}
	c, n := Codec(body[0]), binary.BigEndian.Uint32(body[1:])
	switch {
	case n > uint32(maxBatchBodyBytes(maxRecordBytes)):
		return Part{}, fmt.Errorf("compressed batch of %d bytes: %w", n, ErrLarge)
	case n < batchHeaderBytes || c != CodecS2 && c != CodecZstd:
		return Part{}, fmt.Errorf("batch of %d bytes with codec %d: %w", n, c, ErrBad)
	}
	return Part{c, int(n), body[PartPrefix-HeaderBytes:]}, nil
}
