package text

import (
	"math/bits"

	"weir/stream"
)

// This file plans the block size for a tap of files, that is, derives it from the size of the input and the number of
// workers.
//
// The size is chosen once per generation. A reader that resumes the generation must produce the same blocks, even on a
// machine with a different number of workers. The size is part of the FramingRule, the settings that decide where
// records end. A position stores only a hash of that rule. Only a few sizes are allowed, so the later reader recovers
// the rule by trying them all.

const (
	// MaxPlannedBlockBytes is the upper limit for Config.BlockMax. A program is started for each block, and at this size
	// the startup of jq 1.6 costs only a fifth as much as processing the block's JSON.
	MaxPlannedBlockBytes = 4 << 20
	// minBlocksPerWorker is the least number of blocks that each worker should get. The last block then keeps the other
	// workers idle for at most 1/16 of the run.
	minBlocksPerWorker = 16
)

// plannedBlockLimit returns the largest block size that may be planned, in bytes. Config.BlockMax can raise it above the
// default, except for CSV, for multi-line log events (Events), and if the user has lowered the record size limit.
func (c Config) plannedBlockLimit() int {
	if c.CSV || c.Events != nil || MaxRecordBytes(c) < stream.RecordBytesMax {
		return DefaultMaxBlockBytes
	}
	return max(c.BlockMax, DefaultMaxBlockBytes)
}

// OversizedBlockLimit returns the maximum size of a block if blocks may exceed the record size limit, which is so when
// c.BlockMax is set. Otherwise it returns 0. The result is not c.BlockMax itself, because the generation may have
// planned its blocks on another machine.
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
// Normally only r itself may match. But if the mode of r (Cut) is FramePlannedBlocks and it has no block size yet,
// FindByHash tries every rule with which a generation of files may have started, including that of earlier releases.
func (r FramingRule) FindByHash(hash uint32, settings ...any) (_ FramingRule, ok bool) {
	if r.Hash(settings...) == hash {
		return r, true
	}
	if r.Cut != FramePlannedBlocks {
		return r, false
	}
	// Each candidate is {mode, RecordMax, block size}. FrameGrowingBlocks has no planned size, and FramePlannedPerFile also
	// ends a block at the end of each file. The loop visits every size that planBlockBytes can return.
	candidates := []FramingRule{{FrameGrowingBlocks, r.RecordMax, 0}, {FramePlannedPerFile, r.RecordMax, 0}}
	for n := MinBlockBytes; n <= MaxPlannedBlockBytes; n += 1 << (bits.Len(uint(n)) - 2) {
		candidates = append(candidates, FramingRule{FramePlannedBlocks, r.RecordMax, n}, FramingRule{FramePlannedPerFile, r.RecordMax, n})
	}
	for _, candidate := range candidates {
		if candidate.Hash(settings...) == hash {
			return candidate, true
		}
	}
	return r, false
}

// PlanBlockBytes returns the block size for an input whose size is expensive to measure. countUnread returns the number
// of unread bytes, and may stop counting once it has reached enough.
func PlanBlockBytes(c Config, countUnread func(enough int64) int64) int {
	return c.planBlockBytes(countUnread(int64(minBlocksPerWorker * c.Workers * c.plannedBlockLimit())))
}
