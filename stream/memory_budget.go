package stream

import (
	"slices"
	"sync"
	"sync/atomic"

	"weir/internal/base/wait"
	"weir/stream/internal/linkio"
	"weir/stream/wire"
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
	limit int64        // bytes
	used  atomic.Int64 // bytes, including those of buffers that were moved to disk (spilled)

	// windowBytes is the part of used that is reserved for receive windows. A link with a long round-trip time needs a
	// large one, and the bytes in it occupy memory until they are read.
	windowBytes atomic.Int64
	// inboundLinks counts the links from other nodes, which divide a part of the budget among their base windows.
	inboundLinks atomic.Int64
	// stolenBytes is the size of the stolen tasks that this node runs, or forwards between their owner and a helper. It is
	// not part of used.
	stolenBytes atomic.Int64

	buffers bufferPool
	slabs   slabPool // arrays of ack trackers
	codecs  linkio.CodecPool
	spill   spillStore // holds the buffers that were moved to disk

	mu         sync.Mutex
	releaseSeq uint64          // incremented whenever bytes are released
	waiters    []chan struct{} // signal channels of emitters that wait for the next release
}

// NewBudget returns a budget of the given size in bytes. 0 means MemoryDefault.
func NewBudget(bytes int64) *Budget {
	if bytes <= 0 {
		bytes = MemoryDefault
	}
	return &Budget{limit: bytes}
}

// Held returns the number of bytes currently held in memory, excluding those spilled to disk.
func (b *Budget) Held() int64 { return max(b.used.Load()-b.spill.bytes.Load(), 0) }

// Empty reports whether no bytes are held, either in memory or on disk.
func (b *Budget) Empty() bool { return b.used.Load() == 0 }

// Max returns the size of the budget in bytes.
func (b *Budget) Max() int64 { return b.limit }

// charge adds bytes to the usage. A negative value releases bytes, and wakes all emitters that wait for memory.
func (b *Budget) charge(bytes int64) {
	b.used.Add(bytes)
	if bytes >= 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.releaseSeq++
	for _, ready := range b.waiters {
		wait.Notify(ready)
	}
	b.waiters = b.waiters[:0]
}

// reserveForStolenTask reserves memory for the input of a stolen task, which is work that one node does for another. It
// reports false if all stolen tasks together would exceed their fraction of the budget.
//
// These bytes do not count as used, to avoid a deadlock. A program processes its input in order, so a stolen task may
// be stuck behind a record whose output waits for memory. If the task held that memory, neither could proceed.
func (b *Budget) reserveForStolenTask(bytes int64) bool {
	if b.stolenBytes.Add(bytes) > b.limit/stealMemoryDivisor {
		b.stolenBytes.Add(-bytes)
		return false
	}
	return true
}

// releaseCount returns how many times bytes have been released. Callers read it before they check for memory, and pass
// it to notifyOnRelease, so that they cannot miss a release in between.
func (b *Budget) releaseCount() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.releaseSeq
}

// notifyOnRelease arranges for ready to be signaled at the next release, provided that size more bytes would exceed the
// budget. It signals ready immediately if there has been a release since releaseCount returned releaseSeq.
func (b *Budget) notifyOnRelease(ready chan struct{}, size int64, releaseSeq uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.releaseSeq != releaseSeq:
		wait.Notify(ready)
	case b.used.Load()+size > b.limit:
		b.waiters = append(b.waiters, ready)
	}
}

// exceededOrNotify reports whether the budget is exceeded. If it is, ready will be signaled at the next release.
func (b *Budget) exceededOrNotify(ready chan struct{}) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	exceeded := b.used.Load() > b.limit
	if exceeded && !slices.Contains(b.waiters, ready) {
		b.waiters = append(b.waiters, ready)
	}
	return exceeded
}

// cancelNotify removes ready from the waiters.
func (b *Budget) cancelNotify(ready chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiters = slices.DeleteFunc(b.waiters, func(c chan struct{}) bool { return c == ready })
}

const (
	// minReceiveWindow is the smallest window, in bytes. A larger frame passes through it while it is being read.
	minReceiveWindow = 16 << 10
	// baseWindowDivisor limits the base windows of all inbound links together to an eighth of the memory budget.
	baseWindowDivisor = 8
)

// windowMemory is a Budget as the receive windows of its node's links use it.
type windowMemory struct{ *Budget }

func (b windowMemory) AddLinks(n int64) { b.inboundLinks.Add(n) }

// BaseWindow returns the receive window that each inbound link gets without a reservation. Base windows are not part of
// used, because a link must be able to deliver the record that a full node is waiting for.
func (b windowMemory) BaseWindow() int64 {
	return min(max(b.limit/baseWindowDivisor/max(b.inboundLinks.Load(), 1), minReceiveWindow), wire.WindowBytes)
}

// Reserve reserves up to the given number of bytes for a link that needs more than its base window,
// or releases them if the number is negative. It returns the actual change. All such windows together get at most half
// of the budget. The rest remains for outputs, without which the node could not process what it receives.
func (b windowMemory) Reserve(bytes int64) int64 {
	if bytes > 0 {
		b.mu.Lock()
		bytes = max(0, min(bytes, b.limit/2-b.windowBytes.Load(), b.limit-b.used.Load()))
		b.windowBytes.Add(bytes)
		b.used.Add(bytes)
		b.mu.Unlock()
	} else if bytes < 0 {
		b.windowBytes.Add(bytes)
		b.charge(bytes)
	}
	return bytes
}
