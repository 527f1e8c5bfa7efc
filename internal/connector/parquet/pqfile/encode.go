package pqfile

import (
	"encoding/binary"
	"math/bits"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// ZstdEncoder is shared by all sinks, so its memory does not grow with the number of files being written. It compresses at
// most one page per core at a time, and its small compression window keeps the memory for each of them low.
var ZstdEncoder = sync.OnceValue(func() *zstd.Encoder {
	e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(512<<10),
		zstd.WithLowerEncoderMem(true)) // The options are valid.
	return e
})

// PackBits appends booleans, which have one byte each, as single bits.
func PackBits(dst, booleans []byte) []byte {
	for i, b := range booleans {
		if i%8 == 0 {
			dst = append(dst, 0)
		}
		dst[len(dst)-1] |= b << (i % 8)
	}
	return dst
}

// AppendLevelRuns appends definition or repetition levels, with their length. Parquet omits them if maxLevel is 0.
func AppendLevelRuns(dst, levels []uint8, maxLevel uint8) []byte {
	if maxLevel == 0 {
		return dst
	}
	start := len(dst) + 4
	dst = AppendRuns(append(dst, 0, 0, 0, 0), levels, bits.Len8(maxLevel))
	binary.LittleEndian.PutUint32(dst[start-4:], uint32(len(dst)-start))
	return dst
}

// AppendRuns is the inverse of decodeRLE. A run of one number starts wherever a group of eight has only that number.
func AppendRuns[T uint8 | uint32](dst []byte, numbers []T, bitWidth int) []byte {
	const group = 8
	runLength := func(start, limit int) (n int) {
		for n = 1; n < limit && start+n < len(numbers) && numbers[start+n] == numbers[start]; {
			n++
		}
		return n
	}
	for start := 0; start < len(numbers); {
		if n := runLength(start, len(numbers)); n >= group {
			dst = binary.AppendUvarint(dst, uint64(n)<<1)
			dst = binary.LittleEndian.AppendUint32(dst, uint32(numbers[start]))[:len(dst)+(bitWidth+7)/8]
			start += n
			continue
		}
		end := start + group
		for end < len(numbers) && runLength(end, group) < group {
			end += group
		}
		dst = binary.AppendUvarint(dst, uint64((end-start)/group)<<1|1)
		paddedLength := len(dst) + (end-start)/group*bitWidth
		pendingBits, numBits := uint64(0), 0
		for _, number := range numbers[start:min(end, len(numbers))] {
			pendingBits |= uint64(number) << numBits
			if numBits += bitWidth; numBits >= 32 {
				dst = binary.LittleEndian.AppendUint32(dst, uint32(pendingBits))
				pendingBits, numBits = pendingBits>>32, numBits-32
			}
		}
		dst = binary.LittleEndian.AppendUint32(dst, uint32(pendingBits))
		dst = append(dst, make([]byte, max(paddedLength-len(dst), 0))...)[:paddedLength]
		start = end
	}
	return dst
}

// StoredZstdFrame returns a zstd frame that has the concatenation of parts without compression. The last part must not be empty.
// The format is that of RFC 8878.
func StoredZstdFrame(parts ...[]byte) []byte {
	const (
		header           = "\x28\xb5\x2f\xfd\x80\x38" // the magic number, a content size of four bytes, and a window of 128 KiB
		maxBlockBytes    = 128 << 10
		blockHeaderBytes = 3
	)
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	frame := make([]byte, 0, len(header)+4+size+blockHeaderBytes*(size/maxBlockBytes+len(parts)))
	frame = binary.LittleEndian.AppendUint32(append(frame, header...), uint32(size))
	for _, part := range parts {
		for block := range slices.Chunk(part, maxBlockBytes) {
			blockHeader := len(block) << 3
			if size -= len(block); size == 0 {
				blockHeader |= 1 // the last block
			}
			frame = append(append(frame, byte(blockHeader), byte(blockHeader>>8), byte(blockHeader>>16)), block...)
		}
	}
	return frame
}
