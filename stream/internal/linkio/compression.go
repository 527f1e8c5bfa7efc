package linkio

import (
	"weir/stream/wire"
	"weir/topology"
)

const (
	// minCompressBytes is the size of the smallest batch that is ever compressed. MinAutoCompressBytes is the smallest in
	// automatic mode (`compress: auto`, the default), in which a link compresses only if that saves time. Batches are small when
	// the link keeps up with its records, and compression would then only delay them.
	minCompressBytes     = 256
	MinAutoCompressBytes = 32 << 10
	// minZstdNanosPerByte selects the codec in automatic mode. A link that needs at least this long to send a byte, which
	// equals 25 MB/s or less, uses zstd, and a faster one uses s2. Compared with s2, zstd saves about another tenth of a
	// batch's original size. At 25 MB/s, sending that tenth takes as long as running zstd.
	minZstdNanosPerByte = 40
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
	// batchesToSkip is how many more batches are sent uncompressed. It is set to nextSkipCount the next time that compression
	// does not pay off.
	batchesToSkip, nextSkipCount int
}

// chooseCodec returns the codec for a batch of the given size, or 0 for no compression. nanosPerByte is the measured time
// that the link needs to send one byte.
func (c *compressionPolicy) chooseCodec(mode topology.Compression, bytes int, nanosPerByte float64) wire.Codec {
	switch {
	case mode == topology.CompressOff || bytes < minCompressBytes:
		return 0
	case mode == topology.CompressS2:
		return wire.CodecS2
	case mode == topology.CompressZstd:
		return wire.CodecZstd
	case bytes < MinAutoCompressBytes:
		return 0
	case c.batchesToSkip > 0:
		c.batchesToSkip--
		return 0
	case nanosPerByte >= minZstdNanosPerByte:
		return wire.CodecZstd
	}
	return wire.CodecS2
}

// recordResult records the size of a batch before and after compression. If compressing saved less time than it cost, the
// number of batches to skip before the next try doubles.
func (c *compressionPolicy) recordResult(codec wire.Codec, bytes, compressed int, nanosPerByte float64) {
	if float64(bytes-compressed)*nanosPerByte > float64(bytes)*codecNanosPerByte[codec] {
		c.nextSkipCount = 0
		return
	}
	c.batchesToSkip, c.nextSkipCount = c.nextSkipCount, min(2*c.nextSkipCount+1, maxSkippedBatches)
}

// isWorthCompressing reports whether compression saved enough bytes to justify the receiver's work.
func isWorthCompressing(bytes, compressed int) bool { return compressed < bytes-bytes/16 }
