package stream

import (
	"fmt"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// A sender knows only its own suspects. A harmless one can therefore follow another sender's poison record from node to node,
// and be blamed for each crash. To prevent that, the crash that declares a record poison must occur in an exclusive run, during
// which the role has no other call on that node:
//
//  1. If one more crash would make a suspect poison, its sender names it in a TRIAL frame, ahead of its batch.
//  2. The inlet leaves that record at the head of its queue until all calls have returned. A crash in this time does not count,
//     because the record is not taken.
//  3. The inlet takes the record, and no other. After the record's ack or nack, it reports the end in a TRIAL frame.
//  4. The sender repeats that frame, and the inlet continues. Otherwise the next record could crash the node before the ack
//     has left it.
//
// Earlier runs are not exclusive, because emptying a node for every suspect would stall a slow role after any crash. A receiver
// of release 0.6.0 or earlier skips the frame, and handles the record like any suspect.

// exclusiveRun is the exclusive run that an inlet has in progress. Protected by Inlet.mu.
type exclusiveRun struct {
	lock  *dispatchLock
	onEnd func() // wakes a handler loop

	record linkRecordRef // the zero value between runs
	batch  *Batch        // nil once the call has returned
}

// isActive reports whether the inlet must take no record.
func (x *exclusiveRun) isActive() bool { return x.record.receiver != nil }

// awaitsConfirmation reports whether the call has returned, and the sender on link r has yet to confirm that.
func (x *exclusiveRun) awaitsConfirmation(r *Receiver) bool {
	return x.record.receiver == r && x.batch == nil
}

// start begins the run of the batch's only record.
func (x *exclusiveRun) start(b *Batch) {
	r, seq := b.trackers[0].inboundLink()
	x.record, x.batch = linkRecordRef{r, seq}, b
}

// onBatchReleased reports the end of the call to the sender, if b is the batch of the run.
func (x *exclusiveRun) onBatchReleased(b *Batch) {
	if x.batch != b {
		return
	}
	record, r := x.record, x.record.receiver
	x.batch = nil
	if r.closed {
		x.end(record)
		return
	}
	x.lock.afterFuncLocked(takenAckTimeout, func() { x.end(record) })
	r.mu.Lock()
	r.framesAfterAcks = wire.Trial{Seq: record.seq, Over: true}.Append(r.framesAfterAcks)
	r.mu.Unlock()
	wait.Notify(r.wakeWriter)
	wait.Notify(r.capacityFreed) // The confirmation may follow batches that are still unread.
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

// isNextExclusive reports whether the sender has requested an exclusive run for the next record of rb.
func (rb *receivedBatch) isNextExclusive() bool {
	seq := rb.receiver.exclusiveSeq
	return seq != nil && *seq == rb.decoder.First+uint64(rb.decoder.Count-rb.remaining)
}

// isHeadExclusive reports whether the first record of the queue needs an exclusive run.
func (q receivedQueue) isHeadExclusive() bool { return len(q) > 0 && q[0].isNextExclusive() }

// handleTrialFrame applies a sender's TRIAL frame, which requests an exclusive run or confirms its end.
func (r *Receiver) handleTrialFrame(body []byte) error {
	t, err := wire.ParseTrial(body)
	if err != nil {
		return fmt.Errorf("trial: %w", err)
	}
	r.inlet.mu.Lock()
	defer r.inlet.mu.Unlock()
	if t.Over {
		r.inlet.exclusive.end(linkRecordRef{r, t.Seq})
	} else if r.inlet.assembly == nil { // A merge or an ordered role makes isolation runs instead.
		r.exclusiveSeq = &t.Seq
	}
	return nil
}

// sendTrialFrame queues a TRIAL frame, which precedes the link's next batch. The caller must hold Outlet.mu.
func (s *Sender) sendTrialFrame(t wire.Trial) {
	s.suspects.trialFrames = t.Append(s.suspects.trialFrames)
	wait.Notify(s.wakeWriter)
}
