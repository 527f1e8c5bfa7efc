package text

import (
	"bytes"
	"fmt"
	"hash/crc32"
)

// This file implements framing: deciding where each record ends in a stream of bytes. It does no I/O.

// These constants control the size of a block, which is a record of several complete lines. A small input gets small
// blocks, so that every worker receives some. A large input gets large blocks, because a role may start a new process for
// each block.
const (
	MinBlockBytes        = 4 << 10
	DefaultMaxBlockBytes = 512 << 10
	// blockGrowthDivisor limits how fast blocks grow: a block holds at most 1/64 of the bytes that precede it.
	blockGrowthDivisor = 64
	// minLiveBlockBytes and liveGrowthDivisor replace MinBlockBytes and blockGrowthDivisor for live input, such as a pipe,
	// which is framed as it arrives and cannot be read again. Such input is often a short list in which each line is a lot of
	// work, so its first blocks are smaller.
	minLiveBlockBytes = 128
	liveGrowthDivisor = 8
	// A tap may plan its block size in advance, from the size of the input and the number of workers. It still begins with
	// small blocks, so that the first results or errors appear immediately. maxRampUpFactor says how fast they grow to the
	// planned size: a block holds at most 3 times the bytes that precede it. Five blocks lead from MinBlockBytes to 1 MiB.
	maxRampUpFactor = 3
)

// A FramingRule decides where each record of a text input ends.
//
// Sinks deduplicate records by sequence number, so a reader that resumes at a position must produce exactly the records
// that the earlier reader did. Except with FrameAvailableLines, a boundary therefore depends only on the rule and the
// input, and never on timing or on the size of reads. Positions contain the Hash of the rule, so that a changed rule is
// detected.
type FramingRule struct {
	// Cut is the framing mode, which selects where the input is split.
	Cut FramingMode
	// RecordMax is the maximum size of a record's body, in bytes.
	RecordMax int
	// Block is the size of every block with FrameFixedBlocks, in bytes. In the other modes it is the planned size, to
	// which blocks ramp up quickly, or 0 if there is none.
	Block int
	// Buffers says which binary values of Parquet the records have as buffers. See binary_values.go.
	Buffers BufferUse
}

// A FramingMode selects where records end. Its numeric value is hashed into stored positions, so the values must never
// change.
type FramingMode int

const (
	// FrameLines ends a record at every newline.
	FrameLines FramingMode = iota
	// FrameGrowingBlocks ends a record at the first newline after a target size, which is a fraction of the preceding
	// input.
	FrameGrowingBlocks
	// FrameFixedBlocks ends a record at the first newline after FramingRule.Block bytes.
	FrameFixedBlocks
	// FrameAvailableLines makes a block of the complete lines that have arrived, without waiting for more. The block's size is
	// limited to a fraction of the preceding input. The result depends on timing, so this mode is for input that cannot be
	// read again.
	FrameAvailableLines
	// FrameFiles makes one record of each file.
	FrameFiles
	// FramePlannedBlocks is like FrameGrowingBlocks, but blocks quickly reach the planned size, FramingRule.Block, which is
	// derived from the size of the input.
	FramePlannedBlocks
	// FramePlannedPerFile is like FramePlannedBlocks, and also ends a record at the end of each file.
	FramePlannedPerFile
	// FrameSlices makes one record of each slice of a Parquet file. FramingRule.Block is the most rows in a slice.
	FrameSlices
)

// Hash returns a checksum of the rule and of any other settings that determine the records. Taps store it in their
// positions.
func (r FramingRule) Hash(settings ...any) uint32 {
	if r.Buffers != NoBuffers {
		settings = append([]any{r.Buffers}, settings...)
	}
	return crc32.Checksum(fmt.Append(nil, r.Cut, r.RecordMax, r.Block, settings), crc32.MakeTable(crc32.Castagnoli))
}

// targetBytes returns the size after which a block ends at the next newline. The size depends only on the number of
// bytes that precede the block, so that a replay produces the same blocks.
func (r FramingRule) targetBytes(bytesBefore int64) int {
	n := 1
	switch r.Cut {
	case FrameGrowingBlocks, FramePlannedBlocks, FramePlannedPerFile:
		n = r.growingTarget(bytesBefore, blockGrowthDivisor, MinBlockBytes)
	case FrameFixedBlocks:
		n = r.Block
	case FrameAvailableLines:
		n = r.growingTarget(bytesBefore, liveGrowthDivisor, minLiveBlockBytes)
	}
	return max(1, min(n, r.MaxBodyBytes()+1))
}

// growingTarget returns the size of a block that follows bytesBefore bytes of input. That is a fraction of those bytes,
// or more while blocks ramp up to the planned size.
func (r FramingRule) growingTarget(bytesBefore, divisor, minBytes int64) int {
	return int(max(minBytes, min(bytesBefore/divisor, DefaultMaxBlockBytes), min(maxRampUpFactor*bytesBefore, int64(r.Block))))
}

// MaxBodyBytes returns the maximum size of a record. That is normally RecordMax. But if the planned block size is above
// DefaultMaxBlockBytes, a block may reach that size even if it exceeds RecordMax, which then only limits each line.
func (r FramingRule) MaxBodyBytes() int {
	if r.Cut != FrameFixedBlocks && r.Block > DefaultMaxBlockBytes {
		return max(r.RecordMax, r.Block)
	}
	return r.RecordMax
}

// readSize returns how many bytes to request from the source when the pending bytes do not yet make a record: the
// missing bytes, plus some for the line that ends the record. While a very long line continues, the size doubles, so
// that the line is not searched and copied over and over.
func (r FramingRule) readSize(pending int, bytesBefore int64) int {
	missing := r.targetBytes(bytesBefore) - pending
	switch {
	case r.Cut == FrameAvailableLines && r.Block > 0 && missing >= MinReadBytes:
		return missing // This mode does not wait to fill a block, so any surplus would become a small block of its own.
	case r.Cut == FrameAvailableLines:
		return max(DefaultMaxBlockBytes, pending)
	}
	return MinReadBytes + max(missing, -missing) // missing is negative while a long line runs past the target size.
}

// nextRecordLen returns how many of the pending bytes belong to the next record, including its newline. A result of 0
// means that more bytes are needed or, with atEOF, that no records remain. ok is false if the first pending line is too
// long.
func (r FramingRule) nextRecordLen(pending []byte, bytesBefore int64, atEOF bool) (n int, ok bool) {
	n, ok = r.findRecordEnd(pending, bytesBefore, atEOF)
	// A block larger than RecordMax may contain a line that is too long. End the block before that line.
	for lineStart := 0; n-lineStart > r.RecordMax; {
		i := bytes.LastIndexByte(pending[lineStart:lineStart+r.RecordMax+1], '\n')
		if i < 0 {
			return lineStart, lineStart > 0
		}
		lineStart += i + 1
	}
	return n, ok
}

// findRecordEnd is nextRecordLen without the check on the length of each line within a block.
func (r FramingRule) findRecordEnd(pending []byte, bytesBefore int64, atEOF bool) (n int, ok bool) {
	scannable := pending[:min(len(pending), r.MaxBodyBytes()+1)]
	if r.Cut == FrameAvailableLines {
		if n = bytes.LastIndexByte(scannable[:min(len(scannable), r.targetBytes(bytesBefore))], '\n') + 1; n == 0 {
			n = bytes.IndexByte(scannable, '\n') + 1
		}
	} else if target := r.targetBytes(bytesBefore); len(scannable) >= target {
		if i := bytes.IndexByte(scannable[target-1:], '\n'); i >= 0 {
			n = target + i
		}
	}
	switch {
	case n > 0:
		return n, true
	case len(scannable) > r.MaxBodyBytes():
		// The line that would end the record makes it too large, so that line starts the next record.
		n = bytes.LastIndexByte(scannable, '\n') + 1
		return n, n > 0
	case atEOF:
		return len(pending), true
	}
	return 0, true
}
