// Package check, which programs that use weir do not need, keeps the history of a simulated run and finds in it the promises that were
// broken. It runs no nodes. History may be used concurrently; all else is pure. Violation.Rule, which reports show, is the code of a
// Property.
package check

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"weir/topology"
)

// Expect says what a run promised. A zero field switches its check off.
type Expect struct {
	Outcomes map[string]Outcome                                 // by tap: what must happen to its records
	Fate     func(role string, record uint64, path string) Fate // of a record at a role
	Capacity map[string]int                                     // by role: how many records a node works on at once
	Tagged   map[string]int                                     // by role: only its first so many nodes work for it; 0 = all
	Live     map[string]bool                                    // by tap: it cannot read a record again
	Whole    map[string]bool                                    // by role: it needs its whole input
	Merges   map[string]bool                                    // by role: it is a merge
	Keys     uint64                                             // how many keys the records have, if they keep their order
	Ordered  map[string]map[uint64]int                          // by role that keeps order, and leaf: its place among those of a record
	Late     map[string]bool                                    // by role: a lossy edge leads there, so records come late
	Lossy    []topology.Edge                                    // the lossy edges from a tap to a sink
	Once     bool                                               // a sink's file has a record once
	Ledgers  bool                                               // taps know what earlier runs have read
	Fails    float64                                            // share of attempts that the workload lets fail
	Attempts uint64                                             // the most of a record
	Memory   uint64                                             // the most bytes of records in a node's memory
	Settle   time.Duration                                      // after the last fault and read all is acked within this time
	Flows    []Flow                                             // the least throughput at certain times
	Nodes    map[string][]string                                // by role: the names of its nodes; nil = they are named after it

	Ephemeral []string // These are the names of the nodes that must never vote.
}

// fateOf returns the fate of the record of a dead letter; false if the graph has no such path.
func (x *Expect) fateOf(e *Event) (Fate, bool) {
	for _, o := range x.Outcomes {
		if found := o.Find(e.Leaf); found != nil && x.Fate != nil {
			return x.Fate(e.Text, e.Record, found.Path), true
		}
	}
	return Fate{}, false
}

// Violation is a promise that was not kept.
type Violation struct {
	Rule string // as in Property
	At   time.Duration
	Text string  // what happened, in a sentence
	Part []Event // the events that show it

	subject subject
}

// subject says which events show a violation: those since a time that concern any of these. Zero values
// match nothing.
type subject struct {
	from   time.Duration
	record *uint64
	lives  []LifeID
	nodes  []topology.NodeID
	kinds  []EventKind // of the events of nodes and lives; nil = all events of lives
}

const (
	// violationsMax is how many violations of one rule are kept. One is enough to find the cause.
	violationsMax = 10
	// partMax is how many events are shown of a violation: a screen.
	partMax = 40
)

// rule checks a run. It gets all events in order.
type rule interface{ see(e *Event) }

// endRule is a rule that also checks the end of a run.
type endRule interface{ end(at time.Duration) }

// Check returns the violations in a history.
func Check(h *History, x Expect) []Violation {
	found, _ := Verify(h, x)
	return found
}

// Verify is Check, and also returns how often each property was checked.
func Verify(h *History, x Expect) ([]Violation, []Property) {
	c := newCheck(h, x)
	quiet := newQuiet()
	return c.verify(
		quiet,
		newRecordRules(c, quiet), newAttemptRules(c), newMarkRules(c), newSeenRules(c), newLinkRules(c, quiet), newFenceRules(c),
		newDeathRules(c), newControlRules(c), newTrafficRules(c, quiet), newPauseRules(c, quiet), newOrderRules(c), newOwnerRules(c),
		newLossyRules(c, quiet), newReplayRules(c, quiet), newFlowRules(c),
	)
}

// VerifyNodes is Verify for records whose fates are not known in advance. It checks the log and the throughput, and the links if
// the pipeline has finished. Those of one that waits are rightly blocked.
func VerifyNodes(h *History, x Expect, finished bool) ([]Violation, []Property) {
	c := newCheck(h, x)
	quiet := newQuiet()
	rules := []rule{quiet, newFenceRules(c), newControlRules(c), newFlowRules(c)}
	if finished {
		rules = append(rules, newLinkRules(c, quiet))
	}
	found, all := c.verify(rules...)
	return found, slices.DeleteFunc(all, func(p Property) bool { return p.Checks == 0 && p.Violations == 0 })
}

// WithPath returns a violation with the events of the record that it is about.
func (h *History) WithPath(v Violation, record uint64) Violation {
	v.subject = aboutRecord(record)
	v.Part = h.part(&v)
	return v
}

func (c *check) verify(rules ...rule) ([]Violation, []Property) {
	h := c.h
	var end time.Duration
	for e := range h.run {
		for _, r := range rules {
			r.see(e)
		}
		if e.Kind != EventKept {
			end = e.At
		}
	}
	for _, r := range rules {
		if r, ok := r.(endRule); ok {
			r.end(end)
		}
	}
	slices.SortStableFunc(c.found, func(a, b Violation) int { return cmp.Compare(a.At, b.At) })
	for i := range c.found {
		c.found[i].Part = h.part(&c.found[i])
	}
	return c.found, c.properties()
}

// check is the state that all rules share.
type check struct {
	h      *History
	x      Expect
	found  []Violation
	count  map[string]int    // by rule: its violations
	checks map[string]uint64 // by rule: what it has checked, in the unit of its property
}

func newCheck(h *History, x Expect) *check {
	return &check{h: h, x: x, count: make(map[string]int), checks: make(map[string]uint64)}
}

// violated notes a violation, unless the rule has violationsMax already.
func (c *check) violated(name string, at time.Duration, s subject, format string, args ...any) {
	c.count[name]++
	if c.count[name] <= violationsMax {
		c.found = append(c.found, Violation{Rule: name, At: at, Text: fmt.Sprintf(format, args...), subject: s})
	}
}

// quiet knows when the last fault ended and which ones go on.
type quiet struct {
	last   time.Duration
	on     int                      // number of faults that go on
	up     map[topology.NodeID]bool // started
	down   map[topology.NodeID]bool // killed, stopped or frozen
	frozen map[topology.NodeID]bool
	paused map[string]bool // roles; "" = all taps
}

func newQuiet() *quiet {
	return &quiet{
		down: make(map[topology.NodeID]bool), up: make(map[topology.NodeID]bool), frozen: make(map[topology.NodeID]bool),
		paused: make(map[string]bool),
	}
}

func (q *quiet) see(e *Event) {
	switch e.Kind {
	case EventFaultBegin:
		q.on++
	case EventFaultEnd:
		q.on--
	case EventFrozen:
		q.down[e.Node], q.frozen[e.Node] = true, true
	case EventThawed:
		delete(q.down, e.Node)
		delete(q.frozen, e.Node)
	case EventKilled, EventStopped:
		q.down[e.Node] = true
		delete(q.frozen, e.Node)
	case EventStarted:
		q.up[e.Node] = true
		delete(q.down, e.Node)
	case EventPauseAsked:
		q.paused[e.Text] = true
	case EventResumed:
		delete(q.paused, e.Text)
	case EventPaused:
	default:
		return
	}
	q.last = e.At
}

// disturbed reports whether a fault goes on.
func (q *quiet) disturbed() bool { return q.on > 0 || len(q.frozen) > 0 || len(q.paused) > 0 }

// lasts reports whether there was no fault for d.
func (q *quiet) lasts(d, now time.Duration) bool { return !q.disturbed() && now-q.last >= d }

// serves reports whether a living node works for the role. If the role is tagged, only its first nodes count.
func (q *quiet) serves(role string, x *Expect) bool {
	tagged := x.Tagged[role]
	for id := range q.up {
		if n := x.number(role, id); !q.down[id] && n > 0 && (tagged == 0 || n <= tagged) {
			return true
		}
	}
	return false
}

// part returns the last events that show a violation, partMax at most.
func (h *History) part(v *Violation) (part []Event) {
	for _, e := range h.All {
		if e.At > v.At {
			break
		}
		if e.At >= v.subject.from && v.subject.matches(e) {
			part = append(part, *e)
		}
	}
	return part[max(0, len(part)-partMax):]
}

func (s *subject) matches(e *Event) bool {
	switch {
	case e.Kind == EventReplayed, e.Kind == EventKept, e.Kind == EventFailed, e.Kind == EventSalvaged, e.Kind == EventGivenUp:
		return s.record != nil && e.Record == *s.record
	case e.Kind == EventWithdrawn:
		return slices.Contains(s.lives, e.Life)
	case e.Kind > EventOver:
		return true
	case e.Kind >= EventStarted: // a fault
		return s.from > 0 || slices.Contains(s.nodes, e.Node)
	case s.record != nil && e.Record == *s.record && e.Kind >= EventRead && e.Kind <= EventStored:
		return true
	case e.Life != 0 && slices.Contains(s.lives, e.Life):
		return s.kinds == nil || slices.Contains(s.kinds, e.Kind)
	}
	return slices.Contains(s.nodes, e.Node) && slices.Contains(s.kinds, e.Kind)
}

func (v *Violation) String() string { return fmt.Sprintf("%s at %v: %s", v.Rule, v.At, v.Text) }
