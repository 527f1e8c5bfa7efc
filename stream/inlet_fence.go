package stream

import (
	"maps"

	"weir/stream/wire"
)

// maxFencedLinks limits how many links an inlet remembers, including closed ones. It equals the maximum number of nodes
// in a cluster.
const maxFencedLinks = 4096

// linkFences holds the newest generation that an inlet has accepted for each link, even after the link has closed. A
// generation works as a fencing token: a HELLO frame that was delayed in the network cannot reopen or replace a newer
// link.
type linkFences map[linkKey]linkGeneration

// linkGeneration orders the successive links that one sender opens: first by the boot number of its node, and
// then by a counter.
type linkGeneration struct{ boot, count uint64 }

func (g linkGeneration) isAfter(other linkGeneration) bool {
	return g.boot > other.boot || g.boot == other.boot && g.count > other.count
}

// tryAdvance records g and reports true if g is the newest generation of link k. Otherwise it returns the newest one
// and false. If the map is full, it first evicts the links for which isLive is false.
func (f linkFences) tryAdvance(k linkKey, g linkGeneration, isLive func(linkKey) bool) (newest linkGeneration, ok bool) {
	newest, known := f[k]
	if known && !g.isAfter(newest) {
		return newest, false
	}
	if !known && len(f) >= maxFencedLinks {
		maps.DeleteFunc(f, func(k linkKey, _ linkGeneration) bool { return !isLive(k) })
	}
	f[k] = g
	return g, true
}

// claimCache lets claimFence skip its check for most records. Each receiver has one, in which it remembers the claims
// that have passed the check since its last batch arrived. It is indexed by the low bits of the source ID.
type claimCache [8]struct{ source, claim uint64 }

// claimFence rejects records from a tap whose partition has since been taken over by another node. Each record carries
// a claim, which is the fencing token under which its partition was read. The newest known claim of a source never
// decreases. Protected by Inlet.mu.
type claimFence struct {
	cfg    *InletConfig
	newest map[uint64]uint64 // the newest claim of each source
}

// isCurrent reports whether the next record of rb has the newest known claim of its source. Only records that come
// directly from a tap are checked.
func (c *claimFence) isCurrent(rb *receivedBatch) bool {
	rec := &rb.rec
	// Path is a hash of the steps by which a record derives from its source record. A record directly from the tap has the
	// Path tapIDPath. However, a keyed edge splits a block into one part for each slot, and partIDPath computes the Path of
	// such a part. Its lowest bit only marks the last part, and is ignored here.
	if rec.Path != rb.receiver.tapIDPath && !(rec.Keyed && rec.Path|1 == partIDPath(rb.receiver.tapIDPath, rec.Slot, true)) {
		return true // an upstream role has already accepted it
	}
	cached := &rb.receiver.claimCache[rec.Source%uint64(len(rb.receiver.claimCache))]
	if cached.source == rec.Source && cached.claim == rec.Claim {
		return true
	}
	seen, known := c.newest[rec.Source]
	newest := seen
	if c.cfg.Claim != nil { // asks the cluster's state for the newest claim
		newest = max(newest, c.cfg.Claim(rec.Source))
	}
	if rec.Claim < newest {
		return false
	}
	if rec.Claim > seen && (known || len(c.newest) < maxTrackedSources) {
		c.newest[rec.Source] = rec.Claim
	}
	cached.source, cached.claim = rec.Source, rec.Claim
	if h := c.cfg.Hooks; h != nil { // only in the simulator
		h.Watch(Event{Kind: EventClaimed, Hello: rb.receiver.linkInfo(), Lo: rec.Source, Hi: rec.Claim}) // Hello identifies the link; Lo and Hi are generic arguments.
	}
	return true
}

// rejectRecord nacks the next record of rb, because its source has a newer claim.
func (c *claimFence) rejectRecord(rb *receivedBatch) {
	// Hooks.Sometimes tells the simulator that this rarely taken branch has run.
	c.cfg.Hooks.Sometimes("a record of an older claim is refused")
	t := rb.take() // takes the record from the batch, and returns its ack tracker, a reference count that acks it at 0
	rb.receiver.nack(wire.Nack{Seq: t.seq, Code: wire.CodeFenced, Reason: ErrFenced.Error()})
	t.nacked = true                  // suppresses that ack
	c.cfg.Budget.slabs.releaseOne(t) // drops the last reference; slabs is the pool of trackers
}
