package stream

import (
	"weir/stream/wire"
	"weir/topology"
)

const (
	// compressMin is the smallest batch that is compressed at all, and autoMin the smallest under auto. A link that keeps up with its
	// records has small batches, and compression would only delay them.
	compressMin = 256
	autoMin     = 32 << 10
	// slowByte is the time of a byte on a link, in nanoseconds, from which auto takes zstd: 25 MB/s. At that speed, the tenth of a
	// batch that zstd saves beyond s2 takes as long as zstd itself.
	slowByte = 40
	// skipMax is the most batches that are sent as they are before compression is tried again.
	skipMax = 64
)

// codecByte is about how long a codec takes to compress a byte of text, in nanoseconds. These are constants, since a busy machine
// makes measured times jump.
var codecByte = [...]float64{wire.CodecS2: 1, wire.CodecZstd: 4}

// compressor decides for each batch of a link whether it is compressed, and how. It is pure.
type compressor struct {
	skip, pause int // skip counts down the batches of a pause
}

// choose returns the codec for a batch, or 0 for none. perByte is how long the link takes for a byte, in nanoseconds.
func (c *compressor) choose(how topology.Compression, bytes int, perByte float64) wire.Codec {
	switch {
	case how == topology.CompressOff || bytes < compressMin:
		return 0
	case how == topology.CompressS2:
		return wire.CodecS2
	case how == topology.CompressZstd:
		return wire.CodecZstd
	case bytes < autoMin:
		return 0
	case c.skip > 0:
		c.skip--
		return 0
	case perByte >= slowByte:
		return wire.CodecZstd
	}
	return wire.CodecS2
}

// learn notes how many bytes of a batch were written. Where that saved less time than it cost, the pause before the next try doubles.
func (c *compressor) learn(with wire.Codec, bytes, written int, perByte float64) {
	if float64(bytes-written)*perByte > float64(bytes)*codecByte[with] {
		c.pause = 0
		return
	}
	c.skip, c.pause = c.pause, min(2*c.pause+1, skipMax)
}

// shrank reports whether compression saved enough to be worth the receiver's work.
func shrank(bytes, compressed int) bool { return compressed < bytes-bytes/16 }
