package stream

import (
	"bufio"
	"errors"
	"fmt"
	"sync"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"

	"weir/stream/wire"
)

// codec compresses and expands the parts of batches. A link has one only while it writes or reads a batch.
type codec struct {
	buf []byte // for one PART frame
	of  *codecs
}

// codecs keeps a node's codecs between their uses. The large state of zstd is lent for one part, so a link that waits holds none.
type codecs struct{ pool, encoders, decoders sync.Pool }

func (p *codecs) get() *codec {
	if c, _ := p.pool.Get().(*codec); c != nil {
		return c
	}
	return &codec{buf: make([]byte, wire.PartFrameMax), of: p}
}

func (p *codecs) put(c *codec) { p.pool.Put(c) }

// compress returns the PART frame for a piece of a batch's body. It is valid until the next call.
func (c *codec) compress(with wire.Codec, piece []byte, batchBytes int) []byte {
	var frame []byte
	if with == wire.CodecS2 {
		frame = c.buf[:wire.PartPrefix+len(s2.Encode(c.buf[wire.PartPrefix:], piece))]
	} else {
		encoder, _ := c.of.encoders.Get().(*zstd.Encoder)
		if encoder == nil { // QUIC authenticates each byte, so a checksum adds nothing
			encoder, _ = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
				zstd.WithWindowSize(wire.PartBytes), zstd.WithEncoderCRC(false), zstd.WithAllLitEntropyCompression(true)) // the options are valid
		}
		frame = encoder.EncodeAll(piece, c.buf[:wire.PartPrefix])
		c.of.encoders.Put(encoder)
	}
	wire.FinishPart(frame, with, batchBytes)
	return frame
}

// expand fills piece from a PART, which must have exactly so many bytes. It allocates nothing for what a PART claims.
func (c *codec) expand(piece []byte, p wire.Part) error {
	var n int
	var err error
	if p.Codec == wire.CodecS2 {
		if n, err = s2.DecodedLen(p.Data); err == nil && n == len(piece) {
			_, err = s2.Decode(piece, p.Data)
		}
	} else {
		decoder, _ := c.of.decoders.Get().(*zstd.Decoder)
		if decoder == nil {
			decoder, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true),
				zstd.WithDecoderMaxMemory(wire.PartBytes)) // the options are valid
		}
		var out []byte
		out, err = decoder.DecodeAll(p.Data, piece[:0:len(piece)])
		c.of.decoders.Put(decoder)
		n = len(out)
		copy(piece, out) // in case that the decoder has moved them
	}
	if err != nil || n != len(piece) {
		return fmt.Errorf("a compressed part of %d bytes where %d belong: %w", n, len(piece), errors.Join(wire.ErrBad, err))
	}
	return nil
}

// readParts reads the PART frames of a batch, and returns it as a BATCH frame would have been read.
func readParts(r *bufio.Reader, b *Budget, recordMax int) (*chunk, error) {
	codec := b.codecs.get()
	defer b.codecs.put(codec)
	var c *chunk
	for at := wire.HeaderBytes; c == nil || at < len(c.buf); at += wire.PartBytes {
		t, body, err := readFrame(r, codec.buf, 0)
		if err != nil {
			return nil, err
		}
		p, err := wire.ParsePart(body, recordMax)
		if t != wire.TypePart || c != nil && wire.HeaderBytes+p.BatchBytes != len(c.buf) {
			err = fmt.Errorf("a frame of type %d is no part of the batch before it: %w", t, wire.ErrBad)
		}
		if err != nil {
			return nil, err
		}
		if c == nil {
			c = b.chunks.get(wire.HeaderBytes + p.BatchBytes)
			c.buf = c.buf[:wire.HeaderBytes+p.BatchBytes]
		}
		if err := codec.expand(c.buf[at:min(at+wire.PartBytes, len(c.buf))], p); err != nil {
			return nil, err
		}
	}
	return c, nil
}
