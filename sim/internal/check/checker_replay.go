package check

import "time"

// replayChecker checks the calls by which a simulated administrator replays dead letters. It verifies three properties:
//
//   - I23: A replay delivers each dead letter to its role at most once, however many nodes store a copy.
//   - I35: A replay that reports success has delivered them all.
//   - I13: A replay ends.
//
// Another checker verifies that the replayed records then reach their sinks.
//
// The checker cannot learn which dead letters exist from the nodes that create them. Such a node may die before another
// node has stored the dead letter, or just after, without getting the confirmation. The checker therefore relies only on
// scans of the nodes' stores, and applies these rules to each dead letter that they find:
//
//  1. Each call may deliver the dead letter once, provided that some node had a copy at some time during the call. A
//     repeated delivery under the same record ID does not count, since sinks drop it.
//  2. A call that succeeds without any fault must have delivered the dead letter, if it was stored before the call.
//  3. After such a call, no later call may deliver it, even if a node still has a copy.
type replayChecker struct {
	run         *checkedRun
	faults      *faultTracker
	calls       map[uint64]replayCall // the calls in progress, by number
	deadLetters map[deadLetterKey]*deadLetterState
	discovered  []*deadLetterState // the values of deadLetters in order of discovery; append-only
}

// replayCall is a replay that is in progress.
type replayCall struct {
	request      *Event
	faultFree    bool               // at the request, all nodes were up and there had been no fault for steadyStateDelay
	storedBefore []*deadLetterState // the dead letters that were stored before the call
}

// deadLetterKey identifies a dead letter. The record and the role are part of the key, so that a delivery must match
// what was stored.
type deadLetterKey struct {
	id, record uint64
	role       string
}

// deadLetterState tracks one dead letter, across all its copies.
type deadLetterState struct {
	deadLetterKey
	allowedCalls    map[uint64]bool // the calls that may deliver it
	deliveries      map[uint64]bool // hashes of the record IDs under which its role received it
	failedAgain     bool            // its replay created a new dead letter, perhaps without reaching a handler
	replayCompleted bool            // a call has succeeded without faults since it was stored, so no later call may deliver it
}

func newReplayChecker(run *checkedRun, faults *faultTracker) *replayChecker {
	return &replayChecker{run: run, faults: faults, calls: make(map[uint64]replayCall), deadLetters: make(map[deadLetterKey]*deadLetterState)}
}

// observe processes one event of the history. N, M and Text are generic fields, whose meaning depends on the event's kind.
func (c *replayChecker) observe(e *Event) {
	switch e.Kind {
	case EventKept: // a scan has found dead letter N in a node's store
		c.trackStored(e)
	case EventReplayAsked: // the call with the number N starts
		c.calls[e.N] = replayCall{e, len(c.faults.down) == 0 && c.faults.undisturbedFor(steadyStateDelay, e.At), c.discovered}
	case EventReplayed: // dead letter N has reached the role Text; M is a hash of the record's new ID
		c.run.checkCounts["I23"]++
		l := c.deadLetter(e.N, e)
		if l.deliveries[e.M] = true; len(l.deliveries) > len(l.allowedCalls) {
			c.run.report("I23", e.At, recordFilter(e.Record), "replays have delivered dead letter %016x of record %s to %s %d times, and only %d could",
				l.id, recordName(l.record), l.role, len(l.deliveries), len(l.allowedCalls))
		}
	case EventReplayEnded: // call N ends; Text is empty if it has succeeded
		call := c.calls[e.N]
		if delete(c.calls, e.N); call.faultFree && e.Text == "" && c.faults.changedAt < call.request.At {
			c.verifyComplete(call.storedBefore, e.At)
		}
	}
}

// deadLetter returns the state of the dead letter that has this ID and the record and role of e, creating it if needed.
func (c *replayChecker) deadLetter(id uint64, e *Event) *deadLetterState {
	key := deadLetterKey{id, e.Record, e.Text}
	if c.deadLetters[key] == nil {
		c.deadLetters[key] = &deadLetterState{deadLetterKey: key, allowedCalls: make(map[uint64]bool), deliveries: make(map[uint64]bool)}
		c.discovered = append(c.discovered, c.deadLetters[key])
	}
	return c.deadLetters[key]
}

// trackStored handles the dead letter e.N, which a scan has found. Each call in progress may deliver it, unless an
// earlier call has completed its replay.
func (c *replayChecker) trackStored(e *Event) {
	if e.M != 0 { // this dead letter results from the failed replay of dead letter M
		c.deadLetter(e.M, e).failedAgain = true
	}
	if l := c.deadLetter(e.N, e); !l.replayCompleted {
		for call := range c.calls {
			l.allowedCalls[call] = true
		}
	}
}

// verifyComplete checks that a successful call has delivered all the dead letters that were stored before it, and
// records that their replay is complete.
func (c *replayChecker) verifyComplete(storedBefore []*deadLetterState, at time.Duration) {
	for _, l := range storedBefore {
		c.run.countCheckIf("I35", !l.replayCompleted)
		if !l.replayCompleted && len(l.deliveries) == 0 && !l.failedAgain {
			c.run.report("I35", at, recordFilter(l.record), "a replay is reported as complete, and has not delivered dead letter %016x of record %s to %s",
				l.id, recordName(l.record), l.role)
		}
		l.replayCompleted = true
	}
}

// finish reports the calls that have taken too long. expect.Settle is the scenario's timeout for work to complete. It
// counts from the call's request or from the last fault, whichever is later.
func (c *replayChecker) finish(now time.Duration) {
	for _, call := range c.calls {
		if settle := c.run.expect.Settle; settle > 0 && c.faults.undisturbedFor(settle, now) && now-call.request.At >= settle {
			c.run.report("I13", now, nodeFilter(call.request), "the replay that %s was asked for at %v has not ended", call.request.Node, call.request.At)
		}
	}
}
