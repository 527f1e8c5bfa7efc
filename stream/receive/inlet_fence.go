package receive

import (
	"weir/stream/datapath"
	"weir/stream/internal/idpath"
	"weir/stream/internal/watermark"
	"weir/stream/send"
	"weir/stream/wire"
)

// claimCache holds the claims that claimFence has recently found to be current, so that most records need no further check.
// Each receiver has one, and clears it whenever a batch arrives, because the cluster may know a newer claim by then. It is
// indexed by the low bits of the source ID.
type claimCache [8]struct{ source, claim uint64 }

// claimFence rejects records from a tap whose partition has since been taken over by another node. Each record carries
// a claim, which is the fencing token under which its partition was read. The newest known claim of a source never
// decreases. Protected by Inlet.mu.
type claimFence struct {
	cfg    *InletConfig
	newest map[uint64]uint64 // the newest claim of each source
}

// isCurrent reports whether the next record of rb, a batch that has arrived on a link, has the newest known claim of its
// source. Only records that come directly from a tap are checked.
func (c *claimFence) isCurrent(rb *receivedBatch) bool {
	rec := &rb.rec
	// A record comes directly from a tap if its Path, a hash of the roles that have produced it, equals tapIDPath. On a keyed
	// edge, it may also be the lines of a tap's block that fall into one slot, whose Path idpath.Part computes. The lowest bit
	// of that Path marks the block's last slot, and is ignored here.
	if rec.Path != rb.receiver.tapIDPath && !(rec.Keyed && rec.Path|1 == idpath.Part(rb.receiver.tapIDPath, rec.Slot, true)) {
		return true // The first role after the tap has already checked the claim.
	}
	cached := &rb.receiver.claimCache[rec.Source%uint64(len(rb.receiver.claimCache))]
	if cached.source == rec.Source && cached.claim == rec.Claim {
		return true
	}
	newestSeen, known := c.newest[rec.Source]
	newest := newestSeen
	if c.cfg.Claim != nil { // asks the cluster's state for the newest claim
		newest = max(newest, c.cfg.Claim(rec.Source))
	}
	if rec.Claim < newest {
		return false
	}
	if rec.Claim > newestSeen && (known || len(c.newest) < watermark.MaxSources) {
		c.newest[rec.Source] = rec.Claim
	}
	cached.source, cached.claim = rec.Source, rec.Claim
	if h := c.cfg.Hooks; h != nil { // only in the simulator
		// Report the accepted claim. Hello identifies the link, and for this kind of event Lo is the source and Hi the claim.
		h.Watch(datapath.Event{Kind: datapath.EventClaimed, Hello: rb.receiver.linkInfo(), Lo: rec.Source, Hi: rec.Claim})
	}
	return true
}

// rejectRecord nacks the next record of rb, because its source has a newer claim.
func (c *claimFence) rejectRecord(rb *receivedBatch) {
	// Hooks.Sometimes tells the simulator that this rarely taken branch has run.
	c.cfg.Hooks.Sometimes("a record of an older claim is refused")
	// Consume the record, and get its ack tracker. That is a reference count, which normally acks the record when it reaches 0.
	t := rb.take()
	rb.receiver.nack(wire.Nack{Seq: t.Seq, Code: wire.CodeFenced, Reason: send.ErrFenced.Error()})
	t.Nacked = true                  // suppresses that ack
	c.cfg.Budget.Slabs.ReleaseOne(t) // drops the last reference; slabs is the pool of trackers
}
