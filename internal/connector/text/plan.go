package text

import (
	"math/bits"

	"weir/stream"
)

// A generation of files plans the size of its blocks once, from the size of its input and the number of workers. The size is a part of
// the rule, so it is hashed into each position. There are few sizes, so a later reader finds the rule by trying them all, and cuts as
// the first one did on whatever machine it runs.

const (
	// MaxPlannedBlockBytes is the most that Config.BlockMax may be, in bytes. jq 1.6 starts in a fifth of the time that it takes for so much JSON.
	MaxPlannedBlockBytes = 4 << 20
	// blocksEach is how many blocks each worker gets at least. So the last block keeps the others waiting for a 16th of the run at most.
	blocksEach = 16
)

// BlockMax is the largest size that may be planned, in bytes.
func (c Config) blockMax() int {
	if c.CSV || c.Events != nil || MaxRecordBytes(c) < stream.RecordBytesMax {
		return DefaultMaxBlockBytes
	}
	return max(c.BlockMax, DefaultMaxBlockBytes)
}

// OversizedBlockLimit returns the most bytes of a block if that may exceed the limit of records, or else 0. It is not c.BlockMax, since
// a generation may have planned its blocks on another machine.
func OversizedBlockLimit(c Config) int {
	if c.BlockMax == 0 {
		return 0
	}
	return MaxPlannedBlockBytes
}

// plan returns the size of blocks for an input of so many bytes. It is MinBlockBytes or more, and 2 or 3 times a power of two.
func (c Config) plan(size int64) int {
	n := int(max(MinBlockBytes, min(size/int64(blocksEach*c.Workers), int64(c.blockMax()))))
	low := bits.Len(uint(n)) - 2
	return n >> low << low
}

// FindByHash returns the rule that has the hash how, if a tap with the rule r may continue with it. A rule of FramePlannedBlocks without a size stands
// for all that a generation of files may have begun with, that of earlier releases among them.
func (r FramingRule) FindByHash(how uint32, more ...any) (_ FramingRule, ok bool) {
	if r.Hash(more...) == how {
		return r, true
	}
	if r.Cut != FramePlannedBlocks {
		return r, false
	}
	rules := []FramingRule{{FrameGrowingBlocks, r.RecordMax, 0}, {FramePlannedPerFile, r.RecordMax, 0}}
	for n := MinBlockBytes; n <= MaxPlannedBlockBytes; n += 1 << (bits.Len(uint(n)) - 2) {
		rules = append(rules, FramingRule{FramePlannedBlocks, r.RecordMax, n}, FramingRule{FramePlannedPerFile, r.RecordMax, n})
	}
	for _, was := range rules {
		if was.Hash(more...) == how {
			return was, true
		}
	}
	return r, false
}

// PlanBlockBytes returns the size of blocks for an input that is costly to measure. unread counts its bytes, and may stop once it has enough.
func PlanBlockBytes(c Config, unread func(enough int64) int64) int {
	return c.plan(unread(int64(blocksEach * c.Workers * c.blockMax())))
}
