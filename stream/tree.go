package stream

import (
	"math/bits"
	"sync"
	"sync/atomic"
)

// tree is one un-acked input: a record that a handler was given, or a root that a tap read. Its outputs are the entries of
// senders that point to it. Each entry is cleared once, however often its record is acked. An output that goes to another link
// gets an entry there instead. left counts these entries, and one more until the handler returns.
type tree struct {
	left   int32 // atomic once shared
	nacked bool  // never acked; set when its batch is settled, before the handler's part of left is taken off
	seq    uint64
	slab   *slab
}

// outstanding is how many outputs are not acked, and one more if the handler has not returned.
func (t *tree) outstanding() int32 { return atomic.LoadInt32(&t.left) }

// owner is told of inputs whose outputs are all acked.
type owner interface {
	// ack may be called by any goroutine, with no lock of stream held.
	ack(lo, hi uint64)
	// fence is called when a newer claim reads the source; the caller may have locks.
	fence()
	// orphan reports whether nobody waits for the ack of an input; the caller may have locks.
	orphan(seq uint64) bool
}

// slab holds the trees of one batch, so that they are made and dropped together.
type slab struct {
	owner owner // of all of them
	trees []tree
	live  atomic.Int32 // trees not yet finished
}

// slabClasses bounds how many trees share a slab, as a power of two. A batch may have as many records as its link has credit, which
// grows with the distance, so the classes cover any count.
const slabClasses = 33

// slabMax is the most trees that an ordered role puts into one slab.
const slabMax = 4096

// slabs keeps slabs by the logarithm of their size.
type slabs [slabClasses]sync.Pool

func (p *slabs) get(n int, o owner, first uint64) *slab {
	class := bits.Len(uint(n - 1))
	s, _ := p[class].Get().(*slab)
	if s == nil {
		s = &slab{trees: make([]tree, 1<<class)}
	}
	s.owner = o
	s.live.Store(int32(n))
	for i := range s.trees[:n] {
		s.trees[i] = tree{left: 1, seq: first + uint64(i), slab: s}
	}
	return s
}

func (p *slabs) put(s *slab) { p[bits.Len(uint(len(s.trees)-1))].Put(s) }

// done is ackBatch.done for one input alone.
func (p *slabs) done(t *tree) {
	acks := ackBatch{slabs: p}
	acks.done(t)
	acks.flush()
}

// ackBatch gathers finished inputs of a slab into ranges, so that their owner gets many in one call. Call flush at the end.
type ackBatch struct {
	slab   *slab  // nil: none yet
	trees  int32  // of slab, finished
	lo, hi uint64 // not told yet
	slabs  *slabs
}

// done takes one off t.left. At 0, t is finished: done reports true, and nobody may use t again.
func (a *ackBatch) done(t *tree) bool {
	if atomic.AddInt32(&t.left, -1) != 0 {
		return false
	}
	if t.slab != a.slab {
		a.flush()
		a.slab = t.slab
	}
	a.trees++
	if t.nacked {
		return true
	}
	if t.seq != a.hi {
		a.tell()
		a.lo, a.hi = t.seq, t.seq
	}
	a.hi++
	return true
}

// tell tells the owner of the range.
func (a *ackBatch) tell() {
	if a.lo < a.hi {
		a.slab.owner.ack(a.lo, a.hi)
		a.lo = a.hi
	}
}

// flush tells the owner of all and lets go of the slab.
func (a *ackBatch) flush() {
	if a.slab == nil {
		return
	}
	a.tell()
	if a.slab.live.Add(-a.trees) == 0 {
		a.slabs.put(a.slab)
	}
	a.slab, a.trees = nil, 0
}
