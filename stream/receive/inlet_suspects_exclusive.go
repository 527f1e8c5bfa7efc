package receive

import (
	"fmt"

	"weir/internal/base/wait"
	"weir/stream/internal/admission"
	"weir/stream/wire"
)

// A sender knows only its own suspects. A harmless one can therefore follow another sender's poison record from node to node,
// and be blamed for each crash. To prevent that, the crash that declares a record poison must occur in an exclusive run, during
// which the role has no other call on that node:
//
//  1. If one more crash would make a suspect poison, its sender names it in a TRIAL frame, ahead of its batch.
//  2. The inlet leaves that record at the head of its queue until all calls have returned. A crash in this time does not count,
//     because the record is not taken.
//  3. The inlet takes the record, and no other. It reports the start of the call in a TRIAL frame, and the end in another.
//  4. The sender confirms each frame by repeating it, and the inlet waits for that. Otherwise a crash could keep the frame from
//     leaving the node, and be attributed to the wrong record.
//
// A keyed record may be taken into its slot's queue, and returns there for a retry. The inlet reports the former as an end too,
// and repeats steps 2 to 4 for each call. The sender counts no crash between an end and the next start.
//
// Earlier runs are not exclusive, because emptying a node for every suspect would stall a slow role after any crash.

// exclusiveRun is the exclusive run that an inlet has in progress. Protected by Inlet.mu.
type exclusiveRun struct {
	mu    *admission.Mutex
	onEnd func() // wakes a handler loop

	record      linkRecordRef // the zero value between runs
	batch       *handlerBatch // nil once the call has returned
	isConfirmed bool          // the sender has repeated the latest TRIAL frame
	reports     uint64        // counts those frames, so that an earlier one's timeout has no effect
}

// isActive reports whether the inlet must take no record.
func (x *exclusiveRun) isActive() bool { return x.record.receiver != nil }

// awaitsConfirmation reports whether the sender on link r has yet to confirm the start or the end of the run.
func (x *exclusiveRun) awaitsConfirmation(r *Receiver) bool {
	return x.record.receiver == r && !x.isConfirmed
}

// start begins the run of the batch's only record.
func (x *exclusiveRun) start(b *handlerBatch) {
	r, seq := inboundLink(b.Trackers[0])
	x.record, x.batch = linkRecordRef{r, seq}, b
	b.runsAlone = true
	x.report(wire.Trial{Seq: seq})
}

// report sends a TRIAL frame that the sender must confirm.
func (x *exclusiveRun) report(t wire.Trial) {
	x.isConfirmed = false
	x.reports++
	r := x.record.receiver
	r.mu.Lock()
	r.acks.After = t.Append(r.acks.After)
	r.mu.Unlock()
	wait.Notify(r.wakeWriter)
	wait.Notify(r.capacityFreed) // The confirmation may follow batches that are still unread.
}

// onBatchReleased reports the end of the call to the sender, if b is the batch of the run.
func (x *exclusiveRun) onBatchReleased(b *handlerBatch) {
	if x.batch != b {
		return
	}
	x.batch = nil
	if x.record.receiver.closed {
		x.end(x.record)
		return
	}
	x.report(wire.Trial{Seq: x.record.seq, Over: true})
	reports := x.reports
	x.mu.AfterFuncLocked(takenAckTimeout, func() {
		if x.reports == reports {
			x.end(x.record)
		}
	})
}

// onLinkClosed stops waiting for a confirmation from the sender on link r.
func (x *exclusiveRun) onLinkClosed(r *Receiver) { x.end(linkRecordRef{r, x.record.seq}) }

// end lets the inlet continue, if the run is that of record and its call has returned.
func (x *exclusiveRun) end(record linkRecordRef) {
	if x.record == record && x.batch == nil {
		x.record = linkRecordRef{}
		x.onEnd()
	}
}

// isExclusive reports whether the sender has requested an exclusive run for the record seq. The caller must hold Inlet.mu.
func (r *Receiver) isExclusive(seq uint64) bool {
	return r.suspects.exclusiveSeq != nil && *r.suspects.exclusiveSeq == seq
}

// isNextExclusive reports whether the next record of rb needs an exclusive run.
func (rb *receivedBatch) isNextExclusive() bool {
	return rb.receiver.isExclusive(rb.decoder.First + uint64(rb.decoder.Count-rb.remaining))
}

// isHeadExclusive reports whether the first record of the queue needs an exclusive run.
func (q receivedQueue) isHeadExclusive() bool { return len(q) > 0 && q[0].isNextExclusive() }

// handleTrialFrame applies a sender's TRIAL frame, which requests an exclusive run, or confirms its start or end.
func (sr *suspectReceiver) handleTrialFrame(body []byte) error {
	t, err := wire.ParseTrial(body)
	if err != nil {
		return fmt.Errorf("trial: %w", err)
	}
	r := sr.receiver
	r.inlet.mu.Lock()
	defer r.inlet.mu.Unlock()
	switch x, record := &r.inlet.exclusive, (linkRecordRef{r, t.Seq}); {
	case t.Over:
		x.end(record)
	case x.record == record:
		x.isConfirmed = x.batch != nil // A record that needs no call is released without waiting for this frame.
		r.inlet.suspectsCond.Broadcast()
	case r.inlet.assembly == nil: // A merge or an ordered role makes isolation runs instead.
		sr.exclusiveSeq = &t.Seq
	}
	return nil
}
