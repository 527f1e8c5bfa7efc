package stream

import (
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"weir/stream/wire"
)

// ackTracker tracks one unacked input of a role. For a tap, that is a record that it has read, and for any other role a
// record that its handler has received. An input may be acked only when all its outputs are acked, so acks propagate from
// the sinks back to the tap.
//
// The tracker is a reference count. Each unacked output holds one reference, and the handler holds one until it returns.
// When the count reaches 0, the input's origin (its ackOwner) acks it.
//
// A duplicate ack cannot release a reference twice, so the tracker need not know which outputs are acked. An output is in
// the send window of only one link at a time, and only the ack that removes it from there releases its reference.
type ackTracker struct {
	refs   int32  // accessed atomically once the tracker is shared
	nacked bool   // never ack the input; set before the handler's reference is released
	seq    uint64 // the sequence number by which the ackOwner knows the input
	slab   *trackerSlab
}

// outstanding returns the number of unacked outputs, plus one if the handler has not returned.
func (t *ackTracker) outstanding() int32 { return atomic.LoadInt32(&t.refs) }

// ackOwner is the origin of tracked inputs: the Receiver of a link, the Source of a tap's partition, or an
// assemblyGroup, which holds the parts that an assembling role combines into one input.
type ackOwner interface {
	// ack is called when all outputs of the inputs [lo, hi) are acked. Any goroutine may call it, with no lock of this
	// package held.
	ack(lo, hi uint64)
	// fence is called when a downstream node has rejected an output for its outdated fencing token, which means that another
	// node has taken over the tap's partition. A Source then stops reading, and other owners do nothing. The caller may hold
	// locks.
	fence()
	// isCancelled reports whether nobody awaits the ack of an input any more. The caller may hold locks.
	isCancelled(seq uint64) bool
}

// trackerSlab holds the ack trackers of one batch, so that they are allocated and freed together.
type trackerSlab struct {
	owner    ackOwner // the same for all trackers
	trackers []ackTracker
	live     atomic.Int32                    // trackers that still have references
	cleanups atomic.Pointer[trackerCleanups] // nil unless a handler has emitted references to files
}

// slabSizeClasses is the number of slab sizes, which are the powers of two from 1 to 1<<32. A batch may have as many
// records as its link has credit, which is a lot on a link with a long round-trip time. These sizes are enough for any
// batch.
const slabSizeClasses = 33

// maxSlabTrackers is the most trackers in one slab when an ordered role delivers the records of an assemblyGroup. A larger
// group gets several slabs.
const maxSlabTrackers = 4096

// slabPool pools free slabs, indexed by the base-2 logarithm of their size.
type slabPool [slabSizeClasses]sync.Pool

// get returns a slab with n trackers, numbered from firstSeq. Each starts with one reference.
func (p *slabPool) get(n int, owner ackOwner, firstSeq uint64) *trackerSlab {
	class := bits.Len(uint(n - 1))
	s, _ := p[class].Get().(*trackerSlab)
	if s == nil {
		s = &trackerSlab{trackers: make([]ackTracker, 1<<class)}
	}
	s.owner = owner
	s.live.Store(int32(n))
	for i := range s.trackers[:n] {
		s.trackers[i] = ackTracker{refs: 1, seq: firstSeq + uint64(i), slab: s}
	}
	return s
}

func (p *slabPool) put(s *trackerSlab) { p[bits.Len(uint(len(s.trackers)-1))].Put(s) }

// releaseOne drops one reference to t, and acks its input immediately if that was the last.
func (p *slabPool) releaseOne(t *ackTracker) {
	acks := ackBatch{slabs: p}
	acks.release(t)
	acks.flush()
}

// ackBatch coalesces the acks of consecutive inputs into ranges, so that their owner gets many in one call. The user
// must call flush at the end.
type ackBatch struct {
	slab     *trackerSlab // the slab of the most recently finished tracker, or nil
	finished int32        // trackers of slab that this ackBatch has finished
	lo, hi   uint64       // the range that the owner has not been notified of yet
	slabs    *slabPool
}

// release drops one reference to t. If that was the last, release reports true, and t must not be used again.
func (a *ackBatch) release(t *ackTracker) bool {
	if atomic.AddInt32(&t.refs, -1) != 0 {
		return false
	}
	if t.slab != a.slab {
		a.flush()
		a.slab = t.slab
	}
	a.finished++
	t.runCleanups()
	if t.nacked {
		return true
	}
	if t.seq != a.hi {
		a.notifyOwner()
		a.lo, a.hi = t.seq, t.seq
	}
	a.hi++
	return true
}

// notifyOwner acks the pending range.
func (a *ackBatch) notifyOwner() {
	if a.lo < a.hi {
		a.slab.owner.ack(a.lo, a.hi)
		a.lo = a.hi
	}
}

// flush acks the pending range, and returns the slab to the pool if all its trackers are finished.
func (a *ackBatch) flush() {
	if a.slab == nil {
		return
	}
	a.notifyOwner()
	if a.slab.live.Add(-a.finished) == 0 {
		a.slabs.put(a.slab)
	}
	a.slab, a.finished = nil, 0
}

// inboundLink returns the link on which the tracked record arrived, and its sequence number on that link. For a
// record that an assembling role built from a group of parts, it returns those of the first part.
func (t *ackTracker) inboundLink() (*Receiver, uint64) {
	if g, ok := t.slab.owner.(*assemblyGroup); ok {
		t = g.parts[0].tracker
	}
	return t.slab.owner.(*Receiver), t.seq
}

// stopRun sends the nack n to the sender of the tracked record, with the code that asks it to stop the whole pipeline. For
// a record built from a group, n goes to the senders of all parts and of their redelivered duplicates, because some of
// their links may have closed.
func (t *ackTracker) stopRun(n wire.Nack) {
	g, ok := t.slab.owner.(*assemblyGroup)
	if !ok {
		n.Code, n.Seq = wire.CodeStop, t.seq
		t.slab.owner.(*Receiver).nack(n)
		return
	}
	g.mu.Lock()
	trackers := slices.Clone(g.duplicates)
	g.mu.Unlock()
	for i := range g.parts {
		trackers = append(trackers, g.parts[i].tracker)
	}
	for _, tracker := range trackers {
		tracker.stopRun(n)
	}
}
