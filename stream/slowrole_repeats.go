package stream

import "weir/internal/responsecache"

// This file helps to count the calls to a program or an endpoint that a role repeats (see responsecache.Repeats). A
// node counts the results that it discards itself, but a lost node reports nothing. A record is therefore flagged as
// redelivered if it may have had calls that no node will report, and all calls for a flagged record count as repeated.
//
// A record gets the flag in these cases, and its outputs inherit it:
//
//  1. The link that carried the record closed before the ack arrived (Sender.reclaimWindow).
//  2. The record is an output of a retry, and the failed attempt had already sent outputs (Batch.hasSentOutputs).
//  3. A tap reads the record again after a crash. Each tap publishes how far it has read, its high-water mark, which
//     reveals this (source_high_water.go).

// taskEndPeerLost is a reason code for the end of a stolen task, which is work that a helper node does for the record's
// owner: the link to the other node has closed. It travels in the Count field of a wire.ShareOver message.
const taskEndPeerLost = 1

// Repeats returns the counter of the role's repeated calls on this node. Its methods take no lock.
func (in *Inlet) Repeats() *responsecache.Repeats { return &in.repeats }

// trackCalls sets Record.Calls for each record of a batch, and decides whether the record counts as redelivered. It
// does nothing unless the inlet measures the role's calls (see Inlet.WatchCalls).
func (in *Inlet) trackCalls(b *Batch) {
	if !in.callCost.enabled {
		return
	}
	var gen generationID
	var claim, sentBelow uint64
	for i := range b.Records {
		r, e := &b.Records[i], b.emitters[i]
		// A claim is the fencing token of one reader of a tap partition. Earlier readers may have sent the records
		// below sentBelow.
		if id := (generationID{r.ID.Source, r.ID.Gen}); id != gen || b.claims[i] != claim {
			gen, claim = id, b.claims[i]
			sentBelow = in.highWaters().sentBeforeClaim(gen, claim)
		}
		lineage := &b.weights[i].parent // the input's provenance, which its outputs inherit
		// hasSuspects means that the records were on a node that died, and may have crashed it.
		lineage.Redelivered = lineage.Redelivered || b.hasSuspects || r.ID.Seq < sentBelow
		e.calls.Reset(&in.repeats, lineage.Redelivered)
		r.Calls = &e.calls
	}
}

// takePendingCalls removes the pending calls of all records, and returns their number. A call is pending while a retry
// of its record would have to repeat it.
func (b *Batch) takePendingCalls() (calls uint64) {
	for i := range b.Records {
		calls += b.Records[i].Calls.Take(responsecache.AllCalls)
	}
	return calls
}

// discardSupersededCalls counts the calls of a batch as repeated, because a helper node has finished the same work
// first. It skips a block that was split into chunks, whose timedUnits is 0. The finished chunks of such a block are
// part of the result, and workStealer.runCaptured discards the calls of the others.
func (b *Batch) discardSupersededCalls() {
	if b.timedUnits > 0 {
		b.inlet.repeats.AddDiscarded(b.takePendingCalls())
	}
}

// hasSentOutputs reports whether outputs of record i were sent downstream before its handler failed. An emitter holds
// back only the newest output, except upstream of a merge or an ordered role (b.defersOutputs), where it holds back all.
func (b *Batch) hasSentOutputs(i int) bool { return !b.defersOutputs && b.emitters[i].ordinal > 0 }

// maxCalls returns the most calls that the chunk, a section of a block or an entire batch, can take. That is its number
// of lines.
func (chunk *workChunk) maxCalls() (lines uint64) {
	if chunk.parent.isSplit {
		return uint64(chunk.units)
	}
	for i := range chunk.parent.batch.Records {
		lines += chunk.parent.batch.Records[i].lineCount()
	}
	return lines
}
