package stream

import (
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/stream/internal/link"
	"weir/stream/wire"
)

// Isolation runs are the quarantine for merges and ordered roles: they find a record that crashes the role's nodes. On
// other edges, the sender resends suspect records slowly or alone. That does not work for these roles. A sender cannot
// hold back a suspect record, because other records wait for it, and it cannot know when a handler gets the record.
// Instead:
//
//  1. The sender only marks the record as a suspect.
//  2. The receiver passes each suspect to the handler alone, which is the isolation run. It reports the start and the
//     end of the run to the sender, each in a frame of the type TRIAL.
//  3. If the node dies between the two frames, the sender counts that against the suspect. With enough such deaths, the
//     suspect is declared poison, as on any other edge.

const (
	// minCrashesForIsolation is how many nodes must have died with a record before it becomes a suspect. A single crash
	// thus causes no isolation runs.
	minCrashesForIsolation = 2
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

// isolationState is what a sender knows about the crashes of a record on an edge to a merge or an ordered role.
type isolationState struct {
	// lostIncarnation identifies the incarnation of the downstream role that had the record when its link broke. It is
	// reset to 0 when the record is resent.
	lostIncarnation uint64
	crashCount      int  // how often the record was then resent to a different incarnation, which counts as a crash
	running         bool // an isolation run is in progress
	survived        bool // an isolation run has finished without a crash
}

// needsIsolationRun reports whether the record must be marked as a suspect for a merge or an ordered role. h may be
// nil.
func (h *crashHistory) needsIsolationRun() bool {
	return h != nil && h.isolation.crashCount >= minCrashesForIsolation && !h.isolation.survived
}

// recordResend records which incarnation of the role, that is, which start of it on some node, gets the record next. A
// different one than before means a crash.
func (s *isolationState) recordResend(incarnation uint64) {
	if s.lostIncarnation != 0 && s.lostIncarnation != incarnation {
		s.crashCount++
	}
	s.lostIncarnation = 0
	s.running = false
}

// classifyForAssemblingRole returns the new crash history of an unacked record whose link to a merge or an ordered role
// has closed.
func (c *closedLinkClassifier) classifyForAssemblingRole(crashes *crashHistory, seq uint64) *crashHistory {
	if !c.peerMayBeDead || seq >= c.sentBelow { // A record at or above sentBelow was never written to the link.
		return crashes
	}
	if crashes == nil {
		crashes = new(crashHistory)
	}
	crashes.isolation.lostIncarnation = c.sender.incarnation
	if crashes.isolation.running {
		crashes.recordDeath(c.sender)
	}
	return crashes
}

// HandleFrame applies a TRIAL frame, which announces the start or the end of an isolation run. It also applies and confirms
// those of an exclusive run.
func (l *linkSuspects) HandleFrame(_ wire.Type, body []byte) error {
	t, err := wire.ParseTrial(body)
	if err != nil {
		return fmt.Errorf("trial: %w", err)
	}
	s := l.sender
	s.outlet.mu.Lock()
	defer s.outlet.mu.Unlock()
	if k := s.edge.keyed; k == nil || !k.key.IsForAssembly() { // the edge leads to no merge or ordered role
		l.sendTrialFrame(t)
	}
	if s.link.Stage(t.Seq) == link.Absent {
		return nil
	}
	if crashes := s.link.At(t.Seq).crashes; crashes != nil {
		crashes.isolation.running = !t.Over
		crashes.isolation.survived = t.Over // Over marks the end of the run
	}
	return nil
}

// isolationRunner tracks the isolation runs of an inlet. Protected by Inlet.mu.
type isolationRunner struct {
	batch     *Batch          // the batch with the suspect, or nil between runs; while set, no other batch is taken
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
func (ir *isolationRunner) start(b *Batch, now time.Time) {
	ir.batch = b
	ir.startedAt = now
	tracker := b.trackers[0]
	// Find the received records from which the suspect was built. In a merge, those are all parts of the fork. An ordered
	// role has only the suspect itself, which it may have stored in an assemblyGroup with the other descendants of the
	// same source record. In that case, the ack tracker leads to the group, which owns the array of trackers (slab) that it
	// is in.
	parts := []groupPart{{tracker: tracker}}
	if fork := b.emitters[0].group; fork != nil {
		parts = fork.parts
	} else if group, ok := tracker.Slab.Owner.(*assemblyGroup); ok {
		parts = group.parts[tracker.Seq : tracker.Seq+1]
	}
	for i := range parts {
		r, seq := inboundLink(parts[i].tracker) // the link on which the part arrived, and its number there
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
