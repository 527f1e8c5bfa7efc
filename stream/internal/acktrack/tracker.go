// Package acktrack carries acks through a role: it acks an input once all its outputs are acked.
package acktrack

import (
	"math/bits"
	"sync"
	"sync/atomic"
)

// Tracker tracks one unacked input of a role. For a tap, that is a record that it has read, and for any other role a
// record that its handler has received. An input may be acked only when all its outputs are acked, so acks propagate from
// the sinks back to the tap.
//
// The tracker is a reference count. Each unacked output holds one reference, and the handler holds one until it returns.
// When the count reaches 0, the input's origin (its Owner) acks it.
//
// A duplicate ack cannot release a reference twice, so the tracker need not know which outputs are acked. An output is in
// the send window of only one link at a time, and only the ack that removes it from there releases its reference.
type Tracker struct {
	Refs   int32  // accessed atomically once the tracker is shared
	Nacked bool   // never ack the input; set before the handler's reference is released
	Seq    uint64 // the sequence number by which the Owner knows the input
	Slab   *Slab
}

// Outstanding returns the number of unacked outputs, plus one if the handler has not returned.
func (t *Tracker) Outstanding() int32 { return atomic.LoadInt32(&t.Refs) }

// IsOrphan reports whether nobody awaits the ack of the input any more.
func (t *Tracker) IsOrphan() bool { return t.Slab.Owner.IsCancelled(t.Seq) }

// Owner is the origin of tracked inputs: the Receiver of a link, the Source of a tap's partition, or the
// group of parts that an assembling role combines into one input.
type Owner interface {
	// Ack is called when all outputs of the inputs [lo, hi) are acked. Any goroutine may call it, with no lock held.
	Ack(lo, hi uint64)
	// Fence is called when a downstream node has rejected an output for its outdated fencing token, which means that another
	// node has taken over the tap's partition. A Source then stops reading, and other owners do nothing. The caller may hold
	// locks.
	Fence()
	// IsCancelled reports whether nobody awaits the ack of an input any more. The caller may hold locks.
	IsCancelled(seq uint64) bool
}

// GroupOwner is the Owner of inputs that an assembling role has delivered together, and that it acks together.
type GroupOwner interface {
	// IsPartlyAcked reports whether some of the inputs are acked.
	IsPartlyAcked() bool
}

// Slab holds the ack trackers of one batch, so that they are allocated and freed together.
type Slab struct {
	Owner    Owner // the same for all trackers
	Trackers []Tracker
	live     atomic.Int32                    // trackers that still have references
	cleanups atomic.Pointer[trackerCleanups] // nil unless a handler has emitted references to files
}

// slabSizeClasses is the number of slab sizes, which are the powers of two from 1 to 1<<32. A batch may have as many
// records as its link has credit, which is a lot on a link with a long round-trip time. These sizes are enough for any
// batch.
const slabSizeClasses = 33

// SlabPool pools free slabs, indexed by the base-2 logarithm of their size.
type SlabPool [slabSizeClasses]sync.Pool

// Get returns a slab with n trackers, numbered from firstSeq. Each starts with one reference.
func (p *SlabPool) Get(n int, owner Owner, firstSeq uint64) *Slab {
	class := bits.Len(uint(n - 1))
	s, _ := p[class].Get().(*Slab)
	if s == nil {
		s = &Slab{Trackers: make([]Tracker, 1<<class)}
	}
	s.Owner = owner
	s.live.Store(int32(n))
	for i := range s.Trackers[:n] {
		s.Trackers[i] = Tracker{Refs: 1, Seq: firstSeq + uint64(i), Slab: s}
	}
	return s
}

func (p *SlabPool) put(s *Slab) { p[bits.Len(uint(len(s.Trackers)-1))].Put(s) }

// ReleaseUnused releases n trackers of s that no input will use. s may be nil if n is 0.
func (p *SlabPool) ReleaseUnused(s *Slab, n int) {
	if n > 0 && s.live.Add(int32(-n)) == 0 {
		p.put(s)
	}
}

// ReleaseOne drops one reference to t, and acks its input immediately if that was the last.
func (p *SlabPool) ReleaseOne(t *Tracker) {
	acks := Releaser{Slabs: p}
	acks.Release(t)
	acks.Flush()
}

// Releaser coalesces the acks of consecutive inputs into ranges, so that their owner gets many in one call. The user
// must call Flush at the end.
type Releaser struct {
	slab     *Slab  // the slab of the most recently finished tracker, or nil
	finished int32  // trackers of slab that this Releaser has finished
	lo, hi   uint64 // the range that the owner has not been notified of yet
	Slabs    *SlabPool
}

// Release drops one reference to t. If that was the last, Release reports true, and t must not be used again.
func (a *Releaser) Release(t *Tracker) bool {
	if atomic.AddInt32(&t.Refs, -1) != 0 {
		return false
	}
	if t.Slab != a.slab {
		a.Flush()
		a.slab = t.Slab
	}
	a.finished++
	t.RunCleanups()
	if t.Nacked {
		return true
	}
	if t.Seq != a.hi {
		a.notifyOwner()
		a.lo, a.hi = t.Seq, t.Seq
	}
	a.hi++
	return true
}

// notifyOwner acks the pending range.
func (a *Releaser) notifyOwner() {
	if a.lo < a.hi {
		a.slab.Owner.Ack(a.lo, a.hi)
		a.lo = a.hi
	}
}

// Flush acks the pending range, and returns the slab to the pool if all its trackers are finished.
func (a *Releaser) Flush() {
	if a.slab == nil {
		return
	}
	a.notifyOwner()
	if a.slab.live.Add(-a.finished) == 0 {
		a.Slabs.put(a.slab)
	}
	a.slab, a.finished = nil, 0
}
