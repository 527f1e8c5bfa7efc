package stream

import (
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// Trials are the quarantine of a merge or an ordered role. Its senders cannot hold suspects back, since other records wait for them, and
// cannot know when a handler gets one. So they only mark them. The receiver handles one suspect at a time, between two TRIAL frames.
// A death between these frames counts against the suspect, and quarantine.judge condemns it like any other.

const (
	// trialAfter is how many nodes a record must outlive to be a suspect. A single crash thus costs no trials.
	trialAfter = 2
	// trialNotice is the time that a TRIAL gets to leave the node. The receiver cannot await an answer, which may be behind batches
	// that it has no room for. A lost frame costs one more crash.
	trialNotice = 2 * time.Millisecond
	// trialsTime is how long the trials of an inlet may take together, since thousands of innocent records may be suspects. If the fatal
	// record comes later, the next node continues where this one stopped.
	trialsTime = 5 * time.Second
)

// trialState is what a sender knows of a record for a role that gathers.
type trialState struct {
	lostAt   uint64 // This incarnation had the record when its link broke. It is 0 once the record is sent again.
	outlived int    // So many such incarnations did not come back for the record.
	begun    bool   // A handler has the record now.
	cleared  bool   // A handler has returned from it.
}

// awaitsTrial reports whether a record goes to a role that gathers as a suspect. x may be nil.
func (x *suspicion) awaitsTrial() bool {
	return x != nil && x.trial.outlived >= trialAfter && !x.trial.cleared
}

// resend notes which incarnation gets the record next.
func (t *trialState) resend(incarnation uint64) {
	if t.lostAt != 0 && t.lostAt != incarnation {
		t.outlived++
	}
	t.lostAt = 0
	t.begun = false
}

// classifyGathered is classify for a link to a role that gathers.
func (l *endedLink) classifyGathered(x *suspicion, seq uint64) *suspicion {
	if !l.died || seq >= l.sent {
		return x
	}
	if x == nil {
		x = new(suspicion)
	}
	x.trial.lostAt = l.s.incarnation
	if x.trial.begun {
		x.blame(l.s)
	}
	return x
}

// tried applies the body of a TRIAL.
func (s *Sender) tried(body []byte) error {
	t, err := wire.ParseTrial(body)
	if err != nil {
		return fmt.Errorf("trial: %w", err)
	}
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	if t.Seq < s.win.base || t.Seq >= s.win.next {
		return nil
	}
	if x := s.win.at(t.Seq).suspicion; x != nil {
		x.trial.begun = !t.Over
		x.trial.cleared = t.Over
	}
	return nil
}

// trials is the trials of an inlet. The inlet's mu guards it.
type trials struct {
	batch *Batch    // It has the suspect, or is nil between trials. Meanwhile the inlet takes no other batch.
	parts []linkSeq // The suspect came as these records.
	began time.Time
	spent time.Duration
}

// linkSeq names a record by its link. Unlike a tree, it stays valid after the ack.
type linkSeq struct {
	r   *Receiver
	seq uint64
}

// begin announces the trial of a batch's only record.
func (t *trials) begin(b *Batch, now time.Time) {
	t.batch = b
	t.began = now
	own := b.trees[0]
	parts := []part{{t: own}}
	if fork := b.emitters[0].group; fork != nil {
		parts = fork.parts
	} else if root, ok := own.slab.owner.(*group); ok {
		parts = root.parts[own.seq : own.seq+1]
	}
	for i := range parts {
		r, seq := parts[i].t.link()
		t.parts = append(t.parts, linkSeq{r, seq})
		r.announce(wire.Trial{Seq: seq})
	}
}

// end announces that the node has survived the suspect.
func (t *trials) end() {
	for _, p := range t.parts {
		p.r.announce(wire.Trial{Seq: p.seq, Over: true})
	}
	*t = trials{spent: t.spent + time.Since(t.began)}
}

// announce has the ack writer send a TRIAL.
func (r *Receiver) announce(t wire.Trial) {
	r.mu.Lock()
	r.trials = t.Append(r.trials)
	r.mu.Unlock()
	wait.Notify(r.wake)
}
