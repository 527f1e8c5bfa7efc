package check

import "time"

// replayRules checks that a replay gives each dead letter to its role once, however many nodes store it, and that the replay ends.
// recordRules checks that the records then arrive.
//
// What a role reports does not show which dead letters exist: a node may store one whose maker dies before the confirmation, and a
// maker may die before any node has stored it. So the rules follow each dead letter by its ID, and rely only on EventKept, which comes
// from scans of the nodes' stores:
//
//  1. Each call may deliver a dead letter once, if some node stored it while the call ran. A repeated delivery under the same record
//     ID does not count, since sinks drop it.
//  2. A call that succeeds without any fault must leave no dead letter undelivered that was stored before the call.
//  3. Those dead letters are then retired, and no later call may deliver them, even if a node still has a copy.
type replayRules struct {
	c       *check
	quiet   *quiet
	calls   map[uint64]replaySeen // those that have not ended
	letters map[letterKey]*letterSeen
	ordered []*letterSeen // the same, by their first events; only appended to
}

type replaySeen struct {
	asked *Event
	calm  bool          // all nodes were there, and had been for a while
	due   []*letterSeen // stored before the call
}

// letterKey identifies a dead letter. The record and the role are part of it, so that a delivery must match what was stored.
type letterKey struct {
	id, record uint64
	role       string
}

// letterSeen is one dead letter, with all its copies.
type letterSeen struct {
	letterKey
	calls       map[uint64]bool // the calls that may deliver it
	deliveries  map[uint64]bool // hashes of the record IDs under which its role got it
	failedAgain bool            // its replay has made a new dead letter, perhaps without reaching a handler
	retired     bool
}

func newReplayRules(c *check, q *quiet) *replayRules {
	return &replayRules{c: c, quiet: q, calls: make(map[uint64]replaySeen), letters: make(map[letterKey]*letterSeen)}
}

func (r *replayRules) see(e *Event) {
	switch e.Kind {
	case EventKept:
		r.kept(e)
	case EventReplayAsked:
		r.calls[e.N] = replaySeen{e, len(r.quiet.down) == 0 && r.quiet.lasts(steadyAfter, e.At), r.ordered}
	case EventReplayed:
		r.c.checks["I23"]++
		l := r.letter(e.N, e)
		if l.deliveries[e.M] = true; len(l.deliveries) > len(l.calls) {
			r.c.violated("I23", e.At, aboutRecord(e.Record), "replays have delivered dead letter %016x of record %s to %s %d times, and only %d could",
				l.id, recordName(l.record), l.role, len(l.deliveries), len(l.calls))
		}
	case EventReplayEnded:
		call := r.calls[e.N]
		if delete(r.calls, e.N); call.calm && e.Text == "" && r.quiet.last < call.asked.At {
			r.retire(call.due, e.At)
		}
	}
}

// letter returns the dead letter with this ID that belongs to the record and the role of an event.
func (r *replayRules) letter(id uint64, e *Event) *letterSeen {
	key := letterKey{id, e.Record, e.Text}
	if r.letters[key] == nil {
		r.letters[key] = &letterSeen{letterKey: key, calls: make(map[uint64]bool), deliveries: make(map[uint64]bool)}
		r.ordered = append(r.ordered, r.letters[key])
	}
	return r.letters[key]
}

func (r *replayRules) kept(e *Event) {
	if e.M != 0 {
		r.letter(e.M, e).failedAgain = true
	}
	if l := r.letter(e.N, e); !l.retired {
		for call := range r.calls {
			l.calls[call] = true
		}
	}
}

// retire checks that a complete replay has left none of these dead letters undelivered.
func (r *replayRules) retire(due []*letterSeen, at time.Duration) {
	for _, l := range due {
		if !l.retired && len(l.deliveries) == 0 && !l.failedAgain {
			r.c.violated("I23", at, aboutRecord(l.record), "a replay is reported as complete, and has not delivered dead letter %016x of record %s to %s",
				l.id, recordName(l.record), l.role)
		}
		l.retired = true
	}
}

func (r *replayRules) end(at time.Duration) {
	for _, call := range r.calls {
		if settle := r.c.x.Settle; settle > 0 && r.quiet.lasts(settle, at) && at-call.asked.At >= settle {
			r.c.violated("I13", at, aboutNode(call.asked), "the replay that %s was asked for at %v has not ended", call.asked.Node, call.asked.At)
		}
	}
}
