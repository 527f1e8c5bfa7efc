package check

import (
	"maps"
	"strings"
	"time"

	"weir/topology"
)

// attemptRules checks how many attempts a record has, which records become dead letters, and how many nodes a record ends.
type attemptRules struct {
	c       *check
	crashed map[uint64]uint64        // by record: nodes that it ended since the last fault or the tap's start
	opened  map[uint64]time.Duration // when each partition was opened last
	dying   topology.NodeID          // the node that a record ended last
	replays map[uint64]bool          // records that a replay has brought
	busy    int                      // busy faults that go on: a node that puts a record off clears it of suspicion
	broken  *brokenNodes
}

func newAttemptRules(c *check) *attemptRules {
	return &attemptRules{
		c: c, broken: newBrokenNodes(c.h),
		crashed: make(map[uint64]uint64), opened: make(map[uint64]time.Duration), replays: make(map[uint64]bool),
	}
}

func (r *attemptRules) see(e *Event) {
	r.broken.see(e)
	most := r.c.x.Attempts
	switch e.Kind {
	case EventHandled, EventSunk:
		r.c.countIf("I9", most > 0)
		if most > 0 && e.N > most {
			r.c.violated("I9", e.At, aboutRecord(e.Record), "record %s is at attempt %d, %d is the most", recordName(e.Record), e.N, most)
		}
	case EventLetter:
		r.letter(e)
	case EventReplayed:
		r.replays[e.Record] = true
	case EventCrashed:
		// A record is suspected after the first crash. At the second the node may have had others too. After
		// that each crash counts as an attempt of this record.
		if r.dying = e.Node; r.busy > 0 || r.begun(e) < r.opened[e.Record>>RecordBits] {
			return
		}
		r.c.checks["F24"]++
		if r.crashed[e.Record]++; most > 0 && r.crashed[e.Record] > (most+2)*r.copies(e) {
			r.c.violated("F24", e.At, aboutRecord(e.Record), "record %s has ended %d nodes", recordName(e.Record), r.crashed[e.Record])
		}
	case EventOpened: // the new reader counts from zero
		r.opened[e.Record>>RecordBits] = e.At
		maps.DeleteFunc(r.crashed, func(record, _ uint64) bool { return record>>RecordBits == e.Record>>RecordBits })
	case EventFaultBegin, EventFaultEnd, EventFrozen, EventKilled, EventStopped: // the node that counts may be lost
		if strings.HasPrefix(e.Text, "busy ") {
			r.busy += map[EventKind]int{EventFaultBegin: 1, EventFaultEnd: -1}[e.Kind]
		}
		if e.Kind != EventKilled || e.Node != r.dying {
			clear(r.crashed)
		}
		r.dying = ""
	}
}

// copies returns how often a role before has handed on the record that ended a node; at least 1. Each copy goes through quarantine alone.
func (r *attemptRules) copies(crashed *Event) (n uint64) {
	before := make(map[string]bool)
	for _, e := range r.c.h.All {
		switch {
		case e.Kind == EventLinkAccept && e.Node == crashed.Node:
			before[r.c.h.Life(e.Life).Link.Edge.From] = true
		case e.Kind == EventHandled && e.Record == crashed.Record && before[e.Text] && e.At <= crashed.At:
			n++
		}
	}
	return max(n, 1)
}

// begun returns when the node that a record ended got it.
func (r *attemptRules) begun(crashed *Event) (at time.Duration) {
	at = crashed.At
	for _, e := range r.c.h.All {
		if e.At > crashed.At {
			break
		}
		if e.Kind == EventHandled && e.Record == crashed.Record && e.Node == crashed.Node {
			at = e.At
		}
	}
	return at
}

// letter checks that a dead letter deserves it, and that it had all its attempts.
func (r *attemptRules) letter(e *Event) {
	fate, ok := r.c.x.fateOf(e)
	switch {
	case !ok:
		return // the graph has no such path: recordRules says so
	case fate.AtOnce:
	case r.c.x.Whole[e.Text] && r.replays[e.Record]: // it may come after the end of the input
	case r.inheritsLetter(e), r.broken.lacksEvidence(e, r.c.x.Keys):
	case !fate.Hopeless() && r.blames(e, fate) < r.c.x.Attempts:
		r.c.violated("I9", e.At, aboutRecord(e.Record), "record %s is a dead letter of %s, but its handler can handle it",
			recordName(e.Record), e.Text)
	case e.N < r.c.x.Attempts:
		r.c.violated("I9", e.At, aboutRecord(e.Record), "record %s is a dead letter of %s at attempt %d of %d",
			recordName(e.Record), e.Text, e.N, r.c.x.Attempts)
	}
}

// inheritsLetter reports whether a keyed record has come in the place of its twin, which is a dead letter of that node. What was given up
// in a place of a key stays so, whatever its body.
func (r *attemptRules) inheritsLetter(letter *Event) bool {
	mixed := false
	for _, o := range r.c.x.Outcomes {
		mixed = mixed || o.mixes(letter.Record, letter.Leaf)
	}
	if !mixed || r.c.x.Keys == 0 || letter.N == 1 {
		return false
	}
	for _, e := range r.c.h.All {
		same := e.Kind == EventLetter && e.Record == letter.Record && e.Node == letter.Node && e.Text == letter.Text
		if same && e.At < letter.At && e.Leaf != letter.Leaf {
			return true
		}
	}
	return false
}

// blames returns how many attempts a sound record may have been charged with: its planned failures, the
// attempts that a fault made too slow, and the links that ended while they carried it. The first of these
// links only makes it a suspect. A failure on a broken node counts only if no other node could take the record.
func (r *attemptRules) blames(letter *Event, f Fate) uint64 {
	var on topology.NodeID // the node that has it
	failed, late, lost := 0, 0, 0
	var since time.Duration
	for _, e := range r.c.h.All {
		if e.At > letter.At {
			break
		}
		switch {
		case e.Kind == EventHandled && e.Record == letter.Record && e.Text == letter.Text:
			on, since = e.Node, e.At
			if e.N <= uint64(f.Fails) {
				failed++
			}
		case e.Kind == EventFailed && e.Record == letter.Record && e.Text == letter.Text:
			if e.N > uint64(f.Fails) && r.broken.unavoidable[e] {
				failed++
			}
		case e.Kind == EventLate && e.Record == letter.Record && e.Text == letter.Text:
			late++
		case e.Kind == EventLinkClose && on != "" && e.At >= since:
			if l := r.c.h.Life(e.Life).Link; l.To == on && l.Edge.To == letter.Text {
				lost++
				on = ""
			}
		}
	}
	return uint64(failed + late + max(lost-1, 0))
}
