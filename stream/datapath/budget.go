package datapath

import (
	"log/slog"
	"sync/atomic"

	"weir/stream/internal/acktrack"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
)

// MemoryDefault is the default size of a node's Budget, in bytes.
const MemoryDefault = 64 << 20

// Budget limits the memory that a node uses for records: those that senders retain until they are acked, and those that
// wait for other records. Emitters block while the budget is exhausted, which eventually stops the tap. A Budget also
// pools freed buffers for reuse. Each node has one. It is safe for concurrent use.
//
// The exported fields are for the packages of the data path, and have internal types.
type Budget struct {
	Memory memory.Budget
	// stolenBytes is the size of the stolen tasks that this node runs, or forwards between their owner and a helper. It is
	// not part of memory.Used.
	stolenBytes atomic.Int64
	// ExtraLimit bounds extraBytes, the records that exceed the budget so that batches can fill. Set it before the budget is used.
	ExtraLimit int64
	extraBytes atomic.Int64

	Buffers memory.BufferPool
	Slabs   acktrack.SlabPool // arrays of ack trackers
	Codecs  linkio.CodecPool
}

// NewBudget returns a budget of the given size in bytes. 0 means MemoryDefault.
func NewBudget(bytes int64) *Budget {
	if bytes <= 0 {
		bytes = MemoryDefault
	}
	return &Budget{Memory: memory.Budget{Limit: bytes}}
}

// Held returns the number of bytes currently held in memory, excluding those spilled to disk.
func (b *Budget) Held() int64 { return b.Memory.Held() + b.extraBytes.Load() }

// Empty reports whether no bytes are held, either in memory or on disk.
func (b *Budget) Empty() bool { return b.Memory.Used.Load() == 0 && b.extraBytes.Load() == 0 }

// Max returns the size of the budget in bytes.
func (b *Budget) Max() int64 { return b.Memory.Limit }

// HasExtraFor reports whether that many more bytes are within ExtraLimit.
func (b *Budget) HasExtraFor(bytes int64) bool { return b.extraBytes.Load()+bytes <= b.ExtraLimit }

// ChargeExtra adds bytes, which may be negative, to those that count against ExtraLimit.
func (b *Budget) ChargeExtra(bytes int64) { b.extraBytes.Add(bytes) }

// ReserveForStolenTask reserves memory for the input of a stolen task, which is work that one node does for another. It
// reports false if all stolen tasks together would exceed their fraction of the budget.
//
// These bytes do not count as used, to avoid a deadlock. A program processes its input in order, so a stolen task may
// be stuck behind a record whose output waits for memory. If the task held that memory, neither could proceed.
func (b *Budget) ReserveForStolenTask(bytes int64) bool {
	if b.stolenBytes.Add(bytes) > b.MaxStolenBytes() {
		b.stolenBytes.Add(-bytes)
		return false
	}
	return true
}

// ReleaseStolenTask returns the memory that ReserveForStolenTask has reserved.
func (b *Budget) ReleaseStolenTask(bytes int64) { b.stolenBytes.Add(-bytes) }

// MaxStolenBytes returns the memory limit of work stealing, which is a quarter of the budget. It applies to all stolen tasks
// together, and separately to the results that are queued for one link.
func (b *Budget) MaxStolenBytes() int64 { return b.Memory.Limit / 4 }

// SpillTo sets the directory for records that wait at a merge or an ordered role and do not fit into the budget. ""
// means $TMPDIR. Failures to write there are reported to log. Call SpillTo before the budget is used.
func (b *Budget) SpillTo(dir string, log *slog.Logger) {
	b.Memory.Spill.Dir, b.Memory.Spill.Log = dir, log
}
