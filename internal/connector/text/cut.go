package text

import (
	"bytes"
	"fmt"
	"hash/crc32"
)

// This file is pure: it decides where records end.

// Sizes of a block, in bytes. Blocks of a small input are small, so that all workers have some; those of a large one are
// large, so that it costs few processes.
const (
	MinBlockBytes        = 4 << 10
	DefaultMaxBlockBytes = 512 << 10
	// blockShare says how blocks grow: one holds at most 1/64 of the bytes before it.
	blockShare = 64
	// firstRead and readShare are the same for input that cannot be read again. It often is a short list of which each
	// line is much work, so its first blocks are smaller.
	firstRead = 128
	readShare = 8
	// rampFactor bounds the first blocks of a planned size: one holds at most 3 times the bytes before it. So the first
	// results, or errors, come at once, and five blocks lead from MinBlockBytes to 1 MiB.
	rampFactor = 3
)

// FramingRule says where a record ends.
type FramingRule struct {
	Cut       FramingMode
	RecordMax int // bytes of a body
	Block     int // bytes: of each block with FrameFixedBlocks, else the size that they grow to quickly; 0 = none
}

// FramingMode is hashed into positions, so its numbers never change.
type FramingMode int

const (
	FrameLines          FramingMode = iota // at each newline
	FrameGrowingBlocks                     // at the first newline after a part of what came before
	FrameFixedBlocks                       // at the first newline after so many bytes
	FrameAvailableLines                    // at the last newline there is, within a part of what came before: for what cannot be read again
	FrameFiles                             // at the end of each file
	FramePlannedBlocks                     // as FrameGrowingBlocks, but blocks soon have a size that follows from that of the input: see plan.go
	FramePlannedPerFile                    // as FramePlannedBlocks, and at the end of each file
)

// Hash names the rule, and what else the records follow from, for a mark.
func (r FramingRule) Hash(more ...any) uint32 {
	return crc32.Checksum(fmt.Append(nil, r.Cut, r.RecordMax, r.Block, more), crc32.MakeTable(crc32.Castagnoli))
}

// target is how many bytes a block has before it ends at the next newline. It follows only from the bytes before the
// block, so that a replay cuts the same blocks.
func (r FramingRule) target(before int64) int {
	n := 1
	switch r.Cut {
	case FrameGrowingBlocks, FramePlannedBlocks, FramePlannedPerFile:
		n = r.grown(before, blockShare, MinBlockBytes)
	case FrameFixedBlocks:
		n = r.Block
	case FrameAvailableLines:
		n = r.grown(before, readShare, firstRead)
	}
	return max(1, min(n, r.MaxBodyBytes()+1))
}

// grown is the size of a block behind so many bytes: a share of them, or more on the way to the planned size.
func (r FramingRule) grown(before, share, least int64) int {
	return int(max(least, min(before/share, DefaultMaxBlockBytes), min(rampFactor*before, int64(r.Block))))
}

// MaxBodyBytes is the most bytes of a record. Only a planned block may have more than a line.
func (r FramingRule) MaxBodyBytes() int {
	if r.Cut != FrameFixedBlocks && r.Block > DefaultMaxBlockBytes {
		return max(r.RecordMax, r.Block)
	}
	return r.RecordMax
}

// room is how many bytes to ask the source for, when so many are pending and that is not
// enough: what is missing and some of the line that ends the record. For a line that goes on
// and on it doubles, so that a long one is not searched and copied again and again.
func (r FramingRule) room(pending int, before int64) int {
	missing := r.target(before) - pending
	switch {
	case r.Cut == FrameAvailableLines && r.Block > 0 && missing >= MinReadBytes:
		return missing // what lies behind the block would become a small one
	case r.Cut == FrameAvailableLines:
		return max(DefaultMaxBlockBytes, pending)
	}
	return MinReadBytes + max(missing, -missing)
}

// next returns how many of the pending bytes the next record takes, its newline included; 0:
// more are needed, or, when the input has ended, there are no more records. Not ok: the line
// they begin with is too long.
func (r FramingRule) next(pending []byte, before int64, ended bool) (n int, ok bool) {
	n, ok = r.end(pending, before, ended)
	for at := 0; n-at > r.RecordMax; { // a large block ends before a line that is too long
		i := bytes.LastIndexByte(pending[at:at+r.RecordMax+1], '\n')
		if i < 0 {
			return at, at > 0
		}
		at += i + 1
	}
	return n, ok
}

// end is next without a look at the lines within a block.
func (r FramingRule) end(pending []byte, before int64, ended bool) (n int, ok bool) {
	window := pending[:min(len(pending), r.MaxBodyBytes()+1)]
	if r.Cut == FrameAvailableLines {
		if n = bytes.LastIndexByte(window[:min(len(window), r.target(before))], '\n') + 1; n == 0 {
			n = bytes.IndexByte(window, '\n') + 1
		}
	} else if target := r.target(before); len(window) >= target {
		if i := bytes.IndexByte(window[target-1:], '\n'); i >= 0 {
			n = target + i
		}
	}
	switch {
	case n > 0:
		return n, true
	case len(window) > r.MaxBodyBytes():
		// The line that would end the record makes it too large, so it begins the next.
		n = bytes.LastIndexByte(window, '\n') + 1
		return n, n > 0
	case ended:
		return len(pending), true
	}
	return 0, true
}
