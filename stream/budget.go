package stream

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"weir/internal/base/wait"
)

// MemoryDefault is how many bytes the windows of a node pin at most by default.
const MemoryDefault = 64 << 20

// parkedBytes is what a sender needs for each record that waits downstream, besides the record: its entry, in a ring that is half full.
const parkedBytes = 128

// Budget bounds the bytes that a node pins in its windows and in records that wait, and keeps dropped buffers for the next use. A node
// has one. It is safe for concurrent use.
type Budget struct {
	max  int64
	held atomic.Int64 // with the bytes that are spilled

	promised atomic.Int64 // of held, to the senders of far links
	lent     atomic.Int64 // besides held, in loans that this node relays or works on

	chunks chunks
	slabs  slabs
	codecs codecs
	spill  spill

	mu      sync.Mutex
	frees   uint64          // how often bytes were given back
	waiters []chan struct{} // flags of emitters that wait for the next time
}

// NewBudget makes a budget of so many bytes; 0 means MemoryDefault.
func NewBudget(bytes int64) *Budget {
	if bytes <= 0 {
		bytes = MemoryDefault
	}
	return &Budget{max: bytes}
}

// Held is the bytes pinned in memory now.
func (b *Budget) Held() int64 { return max(b.held.Load()-b.spill.bytes.Load(), 0) }

// Empty reports whether nothing is pinned, in memory or on disk.
func (b *Budget) Empty() bool { return b.held.Load() == 0 }

// Max is the bound.
func (b *Budget) Max() int64 { return b.max }

// pin counts bytes pinned, or given back if negative. Then it wakes all emitters that wait for memory.
func (b *Budget) pin(bytes int64) {
	b.held.Add(bytes)
	if bytes >= 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.frees++
	for _, ready := range b.waiters {
		wait.Notify(ready)
	}
	b.waiters = b.waiters[:0]
}

// admitLoan counts the bytes of a loan in lent, unless all loans would exceed their share. They do not count as held, since a
// loan may wait in a program behind a record that waits for memory.
func (b *Budget) admitLoan(bytes int64) bool {
	if b.lent.Add(bytes) > b.max/loanShare {
		b.lent.Add(-bytes)
		return false
	}
	return true
}

// freed is how often bytes were given back so far.
func (b *Budget) freed() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.frees
}

// awaitFreed raises ready when bytes are given back, if the budget has no room for size more. It raises ready at once if
// bytes were given back since freed returned this number.
func (b *Budget) awaitFreed(ready chan struct{}, size int64, freed uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.frees != freed:
		wait.Notify(ready)
	case b.held.Load()+size > b.max:
		b.waiters = append(b.waiters, ready)
	}
}

// spent reports whether the budget is exceeded. If so, it raises ready when bytes are given back.
func (b *Budget) spent(ready chan struct{}) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	spent := b.held.Load() > b.max
	if spent && !slices.Contains(b.waiters, ready) {
		b.waiters = append(b.waiters, ready)
	}
	return spent
}

// forget takes a flag back.
func (b *Budget) forget(ready chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiters = slices.DeleteFunc(b.waiters, func(c chan struct{}) bool { return c == ready })
}

// awaitShare waits until the outlet pins no more than its share, and no node ahead is overdrawn. A tap reads on only then: where roles
// ahead gather, an edge takes records beyond the memory, since they may be those that others wait for.
func (o *Outlet) awaitShare(ctx context.Context) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	awaited := func(e *outEdge) bool { return e.inflight > 0 && e.lossy == nil }
	for o.pinned > o.cfg.Share && slices.ContainsFunc(o.edges, awaited) || o.overdrawnAheadLocked() {
		if err := o.wait(ctx, 0, o.cfg.Budget.freed()); err != nil {
			return err
		}
	}
	return nil
}

// overdrawn reports whether this node, or one ahead, holds more than its memory of records that wait for others. The outlet may be nil.
func (o *Outlet) overdrawn() bool {
	if !o.gathered() {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	parked := int64(0)
	for _, e := range o.edges {
		parked += int64(e.parked)
	}
	return parked > 0 && o.cfg.Budget.held.Load()+parked*parkedBytes > o.cfg.Budget.max || o.overdrawnAheadLocked()
}

// overdrawnAheadLocked counts only links with records in flight. So a tap whose records are all acked always reads on.
func (o *Outlet) overdrawnAheadLocked() bool {
	for _, e := range o.edges {
		for _, s := range e.senders {
			if s.overdrawn && s.win.records > 0 && e.lossy == nil {
				return true
			}
		}
	}
	return false
}
