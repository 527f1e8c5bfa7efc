package linkio

import (
	"bufio"
	"errors"
	"fmt"
	"sync"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"

	"weir/stream/wire"
)

// PartCodec compresses and decompresses batches for links that cross a network. A batch is split into sections of
// wire.PartBytes bytes, called parts. Each is compressed independently, with S2 or zstd, and sent as a PART frame. These
// parts have nothing to do with those that a merge joins. A link holds a PartCodec only while it writes or reads a batch.
type PartCodec struct {
	buf  []byte // space for one PART frame
	pool *CodecPool
}

// CodecPool pools the partCodecs of a node. The large zstd encoders and decoders are taken from their pools for only one
// part at a time, so that a blocked link holds none.
type CodecPool struct{ partCodecs, encoders, decoders sync.Pool }

func (p *CodecPool) Get() *PartCodec {
	if c, _ := p.partCodecs.Get().(*PartCodec); c != nil {
		return c
	}
	return &PartCodec{buf: make([]byte, wire.PartFrameMax), pool: p}
}

func (p *CodecPool) put(c *PartCodec) { p.partCodecs.Put(c) }

// Compress returns the PART frame for src, which is a section of a batch body of batchBytes bytes. The frame is valid
// until the next call.
func (c *PartCodec) Compress(algorithm wire.Codec, src []byte, batchBytes int) []byte {
	var frame []byte
	if algorithm == wire.CodecS2 {
		//lint:ignore SA1019 s2 is deprecated, but CodecS2 is part of the protocol that nodes of different releases share.
		frame = c.buf[:wire.PartPrefix+len(s2.Encode(c.buf[wire.PartPrefix:], src))]
	} else {
		encoder, _ := c.pool.encoders.Get().(*zstd.Encoder)
		if encoder == nil { // no checksum, because QUIC already authenticates every byte
			encoder, _ = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
				zstd.WithWindowSize(wire.PartBytes), zstd.WithEncoderCRC(false), zstd.WithAllLitEntropyCompression(true)) // cannot fail
		}
		frame = encoder.EncodeAll(src, c.buf[:wire.PartPrefix])
		c.pool.encoders.Put(encoder)
	}
	wire.FinishPart(frame, algorithm, batchBytes)
	return frame
}

// decompress fills dst from a part, which must decompress to exactly len(dst) bytes. The compressed data states its own
// size, but that comes from the peer, so decompress never allocates based on it.
func (c *PartCodec) decompress(dst []byte, p wire.Part) error {
	var n int
	var err error
	if p.Codec == wire.CodecS2 {
		if n, err = s2.DecodedLen(p.Data); err == nil && n == len(dst) {
			_, err = s2.Decode(dst, p.Data)
		}
	} else {
		decoder, _ := c.pool.decoders.Get().(*zstd.Decoder)
		if decoder == nil {
			decoder, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true),
				zstd.WithDecoderMaxMemory(wire.PartBytes)) // cannot fail
		}
		var out []byte
		out, err = decoder.DecodeAll(p.Data, dst[:0:len(dst)])
		c.pool.decoders.Put(decoder)
		n = len(out)
		copy(dst, out) // in case the decoder reallocated
	}
	if err != nil || n != len(dst) {
		return fmt.Errorf("a compressed part of %d bytes where %d belong: %w", n, len(dst), errors.Join(wire.ErrBad, err))
	}
	return nil
}

// ReadBatch reads all PART frames of one batch. It calls allocate once, and fills the result with the same layout as if an
// uncompressed BATCH frame had been read.
func (p *CodecPool) ReadBatch(r *bufio.Reader, maxRecordBytes int, allocate func(size int) []byte) error {
	codec := p.Get()
	defer p.put(codec)
	var batch []byte
	for offset := wire.HeaderBytes; batch == nil || offset < len(batch); offset += wire.PartBytes {
		t, body, err := ReadFrame(r, codec.buf, 0) // 0: no record size limit is needed, as PART frames have a fixed maximum
		if err != nil {
			return err
		}
		part, err := wire.ParsePart(body, maxRecordBytes)
		if t != wire.TypePart || batch != nil && wire.HeaderBytes+part.BatchBytes != len(batch) {
			err = fmt.Errorf("a frame of type %d is no part of the batch before it: %w", t, wire.ErrBad)
		}
		if err != nil {
			return err
		}
		if batch == nil {
			batch = allocate(wire.HeaderBytes + part.BatchBytes)
		}
		if err := codec.decompress(batch[offset:min(offset+wire.PartBytes, len(batch))], part); err != nil {
			return err
		}
	}
	return nil
}
