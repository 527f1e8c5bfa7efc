package stream

import (
	"log/slog"
	"sync/atomic"

	"weir/stream/internal/acktrack"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
)

// MemoryDefault is the default size of a node's Budget, in bytes.
const MemoryDefault = 64 << 20

// parkedRecordOverhead is the memory, in bytes, that a sender needs for each parked record, in addition to the record
// itself. A record is parked while it waits for others at a downstream merge or ordered role. The amount covers its
// entry in the sender's window, and as much again because up to half of the window's array may be unused.
const parkedRecordOverhead = 128

// Budget limits the memory that a node uses for records: those that senders retain until they are acked, and those that
// wait for other records. Emitters block while the budget is exhausted, which eventually stops the tap. A Budget also
// pools freed buffers for reuse. Each node has one. It is safe for concurrent use.
type Budget struct {
	memory memory.Budget
	// stolenBytes is the size of the stolen tasks that this node runs, or forwards between their owner and a helper. It is
	// not part of memory.Used.
	stolenBytes atomic.Int64

	buffers memory.BufferPool
	slabs   acktrack.SlabPool // arrays of ack trackers
	codecs  linkio.CodecPool
}

// NewBudget returns a budget of the given size in bytes. 0 means MemoryDefault.
func NewBudget(bytes int64) *Budget {
	if bytes <= 0 {
		bytes = MemoryDefault
	}
	return &Budget{memory: memory.Budget{Limit: bytes}}
}

// Held returns the number of bytes currently held in memory, excluding those spilled to disk.
func (b *Budget) Held() int64 { return b.memory.Held() }

// Empty reports whether no bytes are held, either in memory or on disk.
func (b *Budget) Empty() bool { return b.memory.Used.Load() == 0 }

// Max returns the size of the budget in bytes.
func (b *Budget) Max() int64 { return b.memory.Limit }

// reserveForStolenTask reserves memory for the input of a stolen task, which is work that one node does for another. It
// reports false if all stolen tasks together would exceed their fraction of the budget.
//
// These bytes do not count as used, to avoid a deadlock. A program processes its input in order, so a stolen task may
// be stuck behind a record whose output waits for memory. If the task held that memory, neither could proceed.
func (b *Budget) reserveForStolenTask(bytes int64) bool {
	if b.stolenBytes.Add(bytes) > b.memory.Limit/stealMemoryDivisor {
		b.stolenBytes.Add(-bytes)
		return false
	}
	return true
}

// SpillTo sets the directory for records that wait at a merge or an ordered role and do not fit into the budget. ""
// means $TMPDIR. Failures to write there are reported to log. Call SpillTo before the budget is used.
func (b *Budget) SpillTo(dir string, log *slog.Logger) {
	b.memory.Spill.Dir, b.memory.Spill.Log = dir, log
}
