package text

import (
	"math/bits"

	"weir/stream"
)

// This file plans the block size for a tap of files. It derives that size from the size of the input and from
// Config.Workers, the number of handlers or processes that work on the blocks concurrently.
//
// The size is chosen once per generation. A reader that resumes the generation must produce the same blocks, even on a
// machine with a different number of workers. The size is part of the FramingRule, the settings that decide where
// records end. A position stores only a hash of that rule. Only a few sizes are allowed, so the later reader recovers
// the rule by trying them all.

const (
	// MaxPlannedBlockBytes is the upper limit for Config.BlockMax, the size to which a tap may let its blocks grow. Large
	// blocks help when a program is started for each one: at this size, starting jq 1.6 takes only a fifth as long as
	// processing the block's JSON.
	MaxPlannedBlockBytes = 4 << 20
	// minBlocksPerWorker is the least number of blocks that each worker should get. The last block then keeps the other
	// workers idle for at most 1/16 of the run.
	minBlocksPerWorker = 16
)

// plannedBlockLimit returns the largest block size that may be planned, in bytes. Config.BlockMax can raise it above the
// default. That has no effect if the input is CSV, if the tap joins lines into multi-line events, or if the user has
// lowered the record size limit.
func (c Config) plannedBlockLimit() int {
	if c.CSV || c.Events != nil || MaxRecordBytes(c) < stream.RecordBytesMax {
		return DefaultMaxBlockBytes
	}
	return max(c.BlockMax, DefaultMaxBlockBytes)
}

// OversizedBlockLimit returns the largest size of a block that exceeds the record size limit. Such blocks are allowed
// only if c.BlockMax is set, and otherwise the result is 0.
//
// c.BlockMax depends on the machine, and a resumed generation keeps the block size with which it started, perhaps on a
// larger machine. The result is therefore the limit for all machines, and not c.BlockMax.
func OversizedBlockLimit(c Config) int {
	if c.BlockMax == 0 {
		return 0
	}
	return MaxPlannedBlockBytes
}

// planBlockBytes returns the block size for an input of the given size. The result is at least MinBlockBytes, and is 2
// or 3 times a power of two.
func (c Config) planBlockBytes(inputBytes int64) int {
	n := int(max(MinBlockBytes, min(inputBytes/int64(minBlocksPerWorker*c.Workers), int64(c.plannedBlockLimit()))))
	lowBits := bits.Len(uint(n)) - 2
	return n >> lowBits << lowBits
}

// FindByHash recovers the rule with which a generation started, from the hash in one of its positions. r is the rule
// that the tap is configured with now, and settings are the tap's other settings that are part of the hash. ok is false
// if the tap may not continue that generation.
//
// Normally only r itself may match. The exception is a rule whose framing mode, r.Cut, is FramePlannedBlocks, and whose
// block size has not been planned yet. FindByHash then tries every rule with which a generation of files may have
// started, including that of earlier releases.
//
// A generation also keeps Buffers as it began, because journals and sinks recognize its records by their bodies.
func (r FramingRule) FindByHash(hash uint32, settings ...any) (_ FramingRule, ok bool) {
	for _, use := range []BufferUse{NoBuffers, AllBuffers, LongBuffers} {
		variant := r
		variant.Buffers = use
		if found, ok := variant.findSizeByHash(hash, settings); ok {
			return found, true
		}
	}
	return r, false
}

// findSizeByHash is FindByHash for one value of Buffers.
func (r FramingRule) findSizeByHash(hash uint32, settings []any) (_ FramingRule, ok bool) {
	if r.Hash(settings...) == hash {
		return r, true
	}
	if r.Cut != FramePlannedBlocks {
		return r, false
	}
	// Each candidate consists of a framing mode and a block size. With FrameGrowingBlocks, blocks
	// grow with the amount read so far, and there is no planned size. FramePlannedPerFile is like FramePlannedBlocks, but
	// also ends a block at the end of each file. The loop visits every size that planBlockBytes can return.
	candidates := []FramingRule{{Cut: FrameGrowingBlocks}, {Cut: FramePlannedPerFile}}
	for n := MinBlockBytes; n <= MaxPlannedBlockBytes; n += 1 << (bits.Len(uint(n)) - 2) {
		candidates = append(candidates, FramingRule{Cut: FramePlannedBlocks, Block: n}, FramingRule{Cut: FramePlannedPerFile, Block: n})
	}
	for _, candidate := range candidates {
		candidate.RecordMax, candidate.Buffers = r.RecordMax, r.Buffers
		if candidate.Hash(settings...) == hash {
			return candidate, true
		}
	}
	return r, false
}

// PlanBlockBytes returns the block size for an input whose size is expensive to measure. countUnread returns the number
// of unread bytes. It may stop counting at limit, since any larger input gets the same block size.
func PlanBlockBytes(c Config, countUnread func(limit int64) int64) int {
	return c.planBlockBytes(countUnread(int64(minBlocksPerWorker * c.Workers * c.plannedBlockLimit())))
}
