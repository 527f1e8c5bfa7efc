package receive

import (
	"weir/internal/responsecache"
	"weir/stream/internal/meter"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

// This file helps to count the calls to a program or an endpoint that a role repeats (see responsecache.Repeats). A
// node counts the results that it discards itself, but a lost node reports nothing. A record is therefore flagged as
// redelivered if it may have had calls that no node will report, and all calls for a flagged record count as repeated.
//
// A record gets the flag in these cases, and its outputs inherit it:
//
//  1. The link that carried the record closed before the ack arrived (send.Sender.reclaimWindow).
//  2. The record is an output of a retry, and the failed attempt had already sent it (Batch.SentOutputs).
//  3. A tap reads the record again after a crash. Each tap publishes how far it has read, its high-water mark, which
//     reveals this (watermark.High).

// repeatTracker finds and counts the repeated calls of a role on one node. It is safe for concurrent use.
type repeatTracker struct {
	responsecache.Repeats
	cost       *meter.CallCost
	highWaters *watermark.High // shared with the outlet, if there is one
}

// Repeats returns the counter of the role's repeated calls on this node. Its methods take no lock.
func (in *Inlet) Repeats() *responsecache.Repeats { return &in.repeats.Repeats }

// trackCalls gives each record of a batch a counter for its calls, Record.Calls, and decides whether the record counts as
// redelivered. Unless the inlet measures the role's calls, which Inlet.WatchCalls enables, it only updates the high-water
// marks.
func (t *repeatTracker) trackCalls(b *handlerBatch) {
	t.advanceHighWaters(b)
	if !t.cost.Enabled {
		return
	}
	var gen watermark.GenerationID
	var claim, sentBelow uint64
	for i := range b.Records {
		r, e := &b.Records[i], b.Emitter(i)
		// A claim is the fencing token of one reader of a tap partition. Earlier readers may have sent the records
		// below sentBelow.
		if id := (watermark.GenerationID{Source: r.ID.Source, Gen: r.ID.Gen}); id != gen || b.Claims[i] != claim {
			gen, claim = id, b.Claims[i]
			sentBelow = t.highWaters.SentBeforeClaim(gen, claim)
		}
		lineage := b.Lineage(i) // the lineage of the input record, which its outputs inherit
		// hasSuspects means that the records were on a node that died, and may have crashed it.
		lineage.Redelivered = lineage.Redelivered || b.hasSuspects || r.ID.Seq < sentBelow
		b.SetLineage(i, lineage)
		e.Calls.Reset(&t.Repeats, lineage.Redelivered)
		r.Calls = &e.Calls
	}
}

// advanceHighWaters raises the marks to cover the records of b. A source that is lost has not published the marks for its
// last records.
func (t *repeatTracker) advanceHighWaters(b *handlerBatch) {
	if !t.highWaters.InUse.Load() {
		return
	}
	var next uint64
	for i := range b.Records {
		id, claim := &b.Records[i].ID, b.Claims[i]
		next = max(next, id.Seq+1)
		if k := i + 1; k < b.Len() && b.Records[k].ID.Source == id.Source && b.Records[k].ID.Gen == id.Gen && b.Claims[k] == claim {
			continue
		}
		if claim > 0 { // A source without a claim never reads a record again.
			t.highWaters.Advance(wire.LowWater{Source: id.Source, Gen: id.Gen, Claim: claim, Next: next})
		}
		next = 0
	}
}

// discardSupersededCalls counts the calls of a batch as repeated, because a helper node has finished the same work
// first.
//
// timedUnits, the batch's size for comparing the speed of nodes, is 0 for a block that was split into chunks. Such a block
// is skipped: its finished chunks are part of the result, and the calls of the other chunks are discarded chunk by chunk.
func (b *handlerBatch) discardSupersededCalls() {
	if b.timedUnits > 0 {
		b.inlet.repeats.AddDiscarded(b.TakePendingCalls())
	}
}

// maxCalls returns the most calls that a chunk can take, which is its number of lines. A chunk is either a section of a
// split block, whose units are lines, or an entire batch.
func (chunk *workChunk) maxCalls() (lines uint64) {
	if chunk.parent.isSplit {
		return uint64(chunk.units)
	}
	for i := range chunk.parent.batch.Records {
		lines += chunk.parent.batch.Records[i].LineCount()
	}
	return lines
}
