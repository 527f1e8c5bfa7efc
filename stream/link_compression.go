package stream

import (
	"weir/stream/wire"
	"weir/topology"
)

const (
	// minCompressBytes is the size of the smallest batch that is ever compressed, and minAutoCompressBytes is the
	// smallest in automatic mode. A link that keeps up with its records has small batches, which compression would only
	// delay.
	minCompressBytes     = 256
	minAutoCompressBytes = 32 << 10
	// zstdThresholdNanosPerByte is the link speed at or below which automatic mode uses zstd instead of s2. It equals
	// 25 MB/s. zstd makes a batch smaller than s2 does by about a tenth of its original size, and at that speed,
	// sending that tenth takes as long as running zstd.
	zstdThresholdNanosPerByte = 40
	// maxSkippedBatches limits how many batches are sent uncompressed before compression is tried again.
	maxSkippedBatches = 64
)

// codecNanosPerByte is the approximate time that each codec needs to compress one byte of text. The values are
// constants, because measured times fluctuate on a busy machine.
var codecNanosPerByte = [...]float64{wire.CodecS2: 1, wire.CodecZstd: 4}

// compressionPolicy decides for each batch of a link whether to compress it, and with which codec. In automatic mode it
// backs off exponentially while compression costs more time than it saves on the wire. It performs no I/O and reads no
// clock.
type compressionPolicy struct {
	batchesToSkip, nextSkipCount int // batches left to send uncompressed, and the length of the next such run
}

// chooseCodec returns the codec for a batch of the given size, or 0 for no compression. nanosPerByte is the measured
// speed of the link.
func (c *compressionPolicy) chooseCodec(mode topology.Compression, bytes int, nanosPerByte float64) wire.Codec {
	switch {
	case mode == topology.CompressOff || bytes < minCompressBytes:
		return 0
	case mode == topology.CompressS2:
		return wire.CodecS2
	case mode == topology.CompressZstd:
		return wire.CodecZstd
	case bytes < minAutoCompressBytes:
		return 0
	case c.batchesToSkip > 0:
		c.batchesToSkip--
		return 0
	case nanosPerByte >= zstdThresholdNanosPerByte:
		return wire.CodecZstd
	}
	return wire.CodecS2
}

// recordResult records that a batch of the given size was compressed to written bytes. If that saved less time than it
// cost, the number of batches to skip before the next try doubles.
func (c *compressionPolicy) recordResult(codec wire.Codec, bytes, written int, nanosPerByte float64) {
	if float64(bytes-written)*nanosPerByte > float64(bytes)*codecNanosPerByte[codec] {
		c.nextSkipCount = 0
		return
	}
	c.batchesToSkip, c.nextSkipCount = c.nextSkipCount, min(2*c.nextSkipCount+1, maxSkippedBatches)
}

// isWorthCompressing reports whether compression saved enough bytes to justify the receiver's work.
func isWorthCompressing(bytes, compressed int) bool { return compressed < bytes-bytes/16 }
