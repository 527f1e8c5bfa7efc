package send

import (
	"fmt"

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

// minCrashesForIsolation is how many nodes must have died with a record before it becomes a suspect. A single crash
// thus causes no isolation runs.
const minCrashesForIsolation = 2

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
