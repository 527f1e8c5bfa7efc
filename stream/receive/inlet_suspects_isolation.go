package receive

import (
	"time"

	"weir/internal/base/wait"
	"weir/stream/internal/assembly"
	"weir/stream/wire"
)

// The senders of a merge or an ordered role cannot hold back a suspect, because other records wait for it. The inlet therefore
// passes each suspect to the handler alone, and reports the start and the end of that isolation run in TRIAL frames. If the
// node dies in between, the sender counts that against the suspect.

const (
	// isolationNoticeDelay is the time that a TRIAL frame gets to leave the node before the handler is called. The receiver
	// cannot wait for the sender to confirm the frame, because the confirmation might be queued behind batches that the
	// receiver has no capacity to read. If the node crashes before the frame has left, the crash is not counted against the
	// suspect, which then crashes one more node.
	isolationNoticeDelay = 2 * time.Millisecond
	// maxIsolationTime limits the total time of an inlet's isolation runs, because thousands of harmless records may be
	// suspects. If the poison record is not tested in that time, it crashes the node again. The next node then skips the
	// suspects that have already survived a run, and so gets further.
	maxIsolationTime = 5 * time.Second
)

// isolationRunner tracks the isolation runs of an inlet. Protected by Inlet.mu.
type isolationRunner struct {
	batch     *handlerBatch   // the batch with the suspect, or nil between runs; while set, no other batch is taken
	parts     []linkRecordRef // the received records that make up the suspect
	startedAt time.Time
	totalTime time.Duration
}

// linkRecordRef identifies a record by its link. Unlike an acktrack.Tracker, it stays valid after the record is acked.
type linkRecordRef struct {
	receiver *Receiver
	seq      uint64
}

// start announces the isolation run for the batch's only record.
func (ir *isolationRunner) start(b *handlerBatch, now time.Time) {
	ir.batch = b
	ir.startedAt = now
	tracker := b.Trackers[0]
	// Find the received records from which the suspect was built. In a merge, those are all parts of the fork. An ordered
	// role has only the suspect itself, which it may have stored in an assembly.Group with the other descendants of the
	// same source record. In that case, the ack tracker leads to the group, which owns the array of trackers (slab) that it
	// is in.
	parts := []assembly.Part{{Tracker: tracker}}
	if fork := b.Emitter(0).Group; fork != nil {
		parts = fork.Parts()
	} else if group, ok := tracker.Slab.Owner.(*assembly.Group); ok {
		parts = group.Parts()[tracker.Seq : tracker.Seq+1]
	}
	for i := range parts {
		r, seq := inboundLink(parts[i].Tracker) // the link on which the part arrived, and its number there
		ir.parts = append(ir.parts, linkRecordRef{r, seq})
		r.sendTrialFrame(wire.Trial{Seq: seq})
	}
}

// finish announces that the node has survived the isolation run.
func (ir *isolationRunner) finish() {
	for _, p := range ir.parts {
		p.receiver.sendTrialFrame(wire.Trial{Seq: p.seq, Over: true})
	}
	*ir = isolationRunner{totalTime: ir.totalTime + time.Since(ir.startedAt)}
}

// sendTrialFrame queues a TRIAL frame for the goroutine that writes this link's acks.
func (r *Receiver) sendTrialFrame(t wire.Trial) {
	r.mu.Lock()
	r.acks.Before = t.Append(r.acks.Before)
	r.mu.Unlock()
	wait.Notify(r.wakeWriter)
}
