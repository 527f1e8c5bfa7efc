package check

import (
	"maps"
	"time"
)

// replayRules checks that a replay gives each dead letter to its role once, however many nodes keep it, and that it ends. A later replay
// may bring a letter again, unless the earlier one was complete and nothing disturbed it: then it must have brought all letters.
// recordRules checks that the records arrive.
type replayRules struct {
	c       *check
	quiet   *quiet
	calls   map[uint64]replaySeen // those that have not ended
	letters map[placeInOrder]*letterSeen
}

type replaySeen struct {
	asked *Event
	calm  bool // all nodes were there, and had been for a while
}

// letterSeen is the dead letters of a record at one place of the graph. There are several if the record came with several IDs.
type letterSeen struct {
	made    map[uint64]*Event // by the record's ID: those that a node may still keep
	allowed int               // how often replays may have brought the record
	brought map[uint64]bool   // the IDs with which they did
}

func newReplayRules(c *check, q *quiet) *replayRules {
	return &replayRules{c: c, quiet: q, calls: make(map[uint64]replaySeen), letters: make(map[placeInOrder]*letterSeen)}
}

func (r *replayRules) see(e *Event) {
	switch e.Kind {
	case EventGivenUp: // Another node may store its letter, and this one die before it learns that.
		if l := r.of(e); l.made[e.M] == nil {
			l.allowed += len(r.calls)
			l.made[e.M] = e
		}
	case EventLetter:
		l := r.of(e)
		if l.made[e.M] == nil || len(l.brought) > 0 {
			l.allowed += len(r.calls)
		}
		l.made[e.M] = e
	case EventReplayAsked:
		r.calls[e.N] = replaySeen{e, len(r.quiet.down) == 0 && r.quiet.lasts(steadyAfter, e.At)}
		for _, l := range r.letters {
			l.allowed += len(l.made)
		}
	case EventReplayed:
		r.c.checks["I23"]++
		l := r.of(e)
		if l.brought[e.M] = true; len(l.brought) > l.allowed {
			r.c.violated("I23", e.At, aboutRecord(e.Record), "replays have brought record %s to %s %d times, and had %d dead letters of it",
				recordName(e.Record), e.Text, len(l.brought), l.allowed)
		}
	case EventReplayEnded:
		call := r.calls[e.N]
		if delete(r.calls, e.N); call.calm && e.Text == "" && r.quiet.last < call.asked.At {
			r.complete(call.asked.At, e.At)
		}
	}
}

func (r *replayRules) of(e *Event) *letterSeen {
	at := placeInOrder{e.Record, e.Leaf}
	if r.letters[at] == nil {
		r.letters[at] = &letterSeen{made: make(map[uint64]*Event), brought: make(map[uint64]bool)}
	}
	return r.letters[at]
}

// complete forgets the letters that were there when a complete replay began.
func (r *replayRules) complete(asked, ended time.Duration) {
	for _, l := range r.letters {
		maps.DeleteFunc(l.made, func(_ uint64, made *Event) bool {
			if made.Kind == EventGivenUp {
				return false
			}
			if made.At < asked && len(l.brought) == 0 {
				r.c.violated("I23", ended, aboutRecord(made.Record), "a replay is reported as complete, and has not brought record %s to %s",
					recordName(made.Record), made.Text)
			}
			return made.At < asked
		})
	}
}

func (r *replayRules) end(at time.Duration) {
	for _, call := range r.calls {
		if settle := r.c.x.Settle; settle > 0 && r.quiet.lasts(settle, at) && at-call.asked.At >= settle {
			r.c.violated("I13", at, aboutNode(call.asked), "the replay that %s was asked for at %v has not ended", call.asked.Node, call.asked.At)
		}
	}
}
