// Package memory accounts for the records that a node holds. It pools their buffers, and spills to disk those that
// backpressure cannot limit.
package memory

import (
	"slices"
	"sync"
	"sync/atomic"

	"weir/internal/base/wait"
)

// Budget counts the bytes of records on a node, and wakes those who wait for memory. It is safe for concurrent use.
type Budget struct {
	Limit int64        // bytes
	Used  atomic.Int64 // bytes, including those of buffers that were moved to disk (spilled)

	// windowBytes is the part of Used that is reserved for receive windows. A link with a long round-trip time needs a
	// large one, and the bytes in it occupy memory until they are read.
	windowBytes atomic.Int64
	// InboundLinks counts the links from other nodes, which divide a part of the budget among their base windows.
	InboundLinks atomic.Int64

	Spill SpillStore // holds the buffers that were moved to disk

	mu         sync.Mutex
	releaseSeq uint64          // incremented whenever bytes are released
	waiters    []chan struct{} // signal channels of emitters that wait for the next release
}

// Held returns the bytes that are in memory, and not on disk.
func (b *Budget) Held() int64 { return max(b.Used.Load()-b.Spill.Bytes.Load(), 0) }

// Charge adds bytes to the usage. A negative value releases bytes, and wakes all emitters that wait for memory.
func (b *Budget) Charge(bytes int64) {
	b.Used.Add(bytes)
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

// ReleaseCount returns how many times bytes have been released. Callers read it before they check for memory, and pass
// it to NotifyOnRelease, so that they cannot miss a release in between.
func (b *Budget) ReleaseCount() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.releaseSeq
}

// NotifyOnRelease arranges for ready to be signaled at the next release, provided that size more bytes would exceed the
// budget. It signals ready immediately if there has been a release since ReleaseCount returned releaseSeq.
func (b *Budget) NotifyOnRelease(ready chan struct{}, size int64, releaseSeq uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.releaseSeq != releaseSeq:
		wait.Notify(ready)
	case b.Used.Load()+size > b.Limit:
		b.waiters = append(b.waiters, ready)
	}
}

// ExceededOrNotify reports whether the budget is exceeded. If it is, ready will be signaled at the next release.
func (b *Budget) ExceededOrNotify(ready chan struct{}) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	exceeded := b.Used.Load() > b.Limit
	if exceeded && !slices.Contains(b.waiters, ready) {
		b.waiters = append(b.waiters, ready)
	}
	return exceeded
}

// CancelNotify removes ready from the waiters.
func (b *Budget) CancelNotify(ready chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiters = slices.DeleteFunc(b.waiters, func(c chan struct{}) bool { return c == ready })
}
