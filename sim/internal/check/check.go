// Package check records the history of a simulated run and finds violations of weir's guarantees in it.
//
// The simulator's nodes, workload and fault injector append events to a History. After the run, Verify passes the
// events to a set of checkers, each of which covers a few properties. A property has a code such as "I1", which
// reports show as Violation.Rule; see Property.
//
// The package runs no nodes. A History is safe for concurrent use, and everything else is pure. Programs that use weir
// do not need this package.
package check

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"weir/topology"
)

// Expect describes the pipeline and the limits against which a run is checked. A zero field disables the checks that
// depend on it.
type Expect struct {
	// Outcomes says where the records of each tap must end up. An entry is the tree of all paths from that tap through the
	// graph. Its leaves are the outputs that sinks must write, and each has an ID (Outcome.Leaf).
	Outcomes map[string]Outcome
	// Fate returns what the workload plans for a record at a role, such as to fail or hang. path lists the roles that
	// the record has passed.
	Fate func(role string, record uint64, path string) Fate
	// Capacity is, by role, the number of records that one node processes concurrently.
	Capacity map[string]int
	// Tagged applies to roles that may run only on nodes with a certain tag. A role's nodes are numbered from 1, and an
	// entry of n means that nodes 1 to n have the tag. 0 means that the role requires no tag.
	Tagged map[string]int
	// Live marks the non-replayable taps, which cannot read a record a second time.
	Live map[string]bool
	// Whole marks the whole-input roles (mode: whole).
	Whole map[string]bool
	// Merges marks the roles that are merges.
	Merges map[string]bool
	// Keys is the number of distinct record keys. If it is not 0, records with the same key must arrive in order.
	Keys uint64
	// Ordered has an entry for each role that restores the tap's order. One source record can result in several outputs
	// there. The entry maps the ID of each (Outcome.Leaf) to its position in the required order.
	Ordered map[string]map[uint64]int
	// Late marks the roles downstream of a lossy edge. Records may arrive late there, so the size of their dedup sets is
	// not checked.
	Late map[string]bool
	// Lossy lists the lossy edges that lead directly from a tap to a sink.
	Lossy []topology.Edge
	// Once forbids duplicates in a sink's file. A record that was read in several generations has a different ID in each,
	// and may therefore appear once per generation.
	Once bool
	// Ledgers is set if taps keep a read history, so that a run must not read what an earlier run has read.
	Ledgers bool
	// Fails is the planned failure rate: the fraction of attempts that the workload fails on purpose.
	Fails float64
	// Attempts is the maximum number of attempts for a record.
	Attempts uint64
	// Memory is the maximum number of bytes of records in a node's memory.
	Memory uint64
	// Settle is a timeout. It starts when the faults have ended and the taps have read their last record, and all records
	// must be acked before it expires.
	Settle time.Duration
	// Flows lists throughput requirements, each of which demands a minimum for one period of the run.
	Flows []Flow
	// Nodes lists, by role, the names of its nodes. If it is nil, nodes are named after their role, as in work-1.
	Nodes map[string][]string

	// Ephemeral lists the names of the nodes that must never vote.
	Ephemeral []string

	// Stall is how long a partition may wait for its next ack while no fault is active, on quick machines.
	Stall time.Duration
	// Readers lists, for each partition that must be opened, the names of the nodes that can read it.
	Readers map[string][]string
	// Downstream marks, by tap, the roles whose acks its records wait for. A tap without an entry waits for all roles.
	Downstream map[string]map[string]bool
	// AfterMerge marks the roles downstream of a merge, which does not keep the order of a key.
	AfterMerge map[string]bool
}

// plannedFate returns the planned behavior of the record in a dead-letter event. It returns false if the graph has no
// path that leads to such a dead letter.
func (x *Expect) plannedFate(e *Event) (Fate, bool) {
	for _, o := range x.Outcomes {
		// In a dead-letter event, e.Leaf identifies the path by which the record came, and e.Text is the role at its end.
		if found := o.Find(e.Leaf); found != nil && x.Fate != nil {
			return x.Fate(e.Text, e.Record, found.Path), true
		}
	}
	return Fate{}, false
}

// Violation describes one case in which a run broke a property.
type Violation struct {
	Rule string // the code of the property, as in Property.Rule
	At   time.Duration
	Text string  // what happened, in a sentence
	Part []Event // the evidence: the part of the history that led up to the violation

	filter eventFilter
}

// eventFilter selects the events that serve as evidence for a violation: those at or after since that concern the
// record, one of the links, or one of the nodes. A zero field selects nothing, except for kinds.
type eventFilter struct {
	since  time.Duration
	record *uint64
	links  []LifeID // each identifies one incarnation of a link
	nodes  []topology.NodeID
	// kinds restricts the events selected by links and nodes. If it is nil, all events of the links are selected.
	kinds []EventKind
}

const (
	// maxViolationsPerProperty is the number of violations of one property that are kept. One is enough to find the cause.
	maxViolationsPerProperty = 10
	// maxEvidenceEvents is the number of events shown with a violation: about one screen.
	maxEvidenceEvents = 40
)

// A checker verifies some properties of a run. It observes every event, in order.
type checker interface{ observe(e *Event) }

// A finisher is a checker that also verifies the state at the end of the run.
type finisher interface{ finish(now time.Duration) }

// Check returns the violations in a history, ordered by time.
func Check(h *History, x Expect) []Violation {
	found, _ := Verify(h, x)
	return found
}

// Verify is like Check, but also reports how often each property was checked.
func Verify(h *History, x Expect) ([]Violation, []Property) {
	run := newCheckedRun(h, x)
	faults := newFaultTracker()
	return run.verify(
		newProgressChecker(run, faults), newPauseChecker(run, faults), faults,
		newRecordChecker(run, faults), newAttemptChecker(run), newLowWaterChecker(run), newDedupChecker(run),
		newLinkChecker(run, faults), newFencingChecker(run),
		newDetectionChecker(run, faults), newConsensusChecker(run), newTrafficChecker(run, faults),
		newOrderChecker(run), newKeyOwnerChecker(run),
		newLossyEdgeChecker(run, faults), newReplayChecker(run, faults), newThroughputChecker(run), newIdleChecker(run, faults),
	)
}

// VerifyNodes is like Verify, for runs in which the outcome of each record is not known in advance. It checks fencing,
// the Raft log, failure detection and the throughput. It checks the links only if the pipeline has finished, because the
// links of a waiting pipeline are blocked for good reason. Properties that were never checked are left out of the result.
func VerifyNodes(h *History, x Expect, finished bool) ([]Violation, []Property) {
	run := newCheckedRun(h, x)
	faults := newFaultTracker()
	checkers := []checker{
		faults, newFencingChecker(run), newConsensusChecker(run), newThroughputChecker(run), newDetectionChecker(run, faults),
	}
	if finished {
		checkers = append(checkers, newLinkChecker(run, faults))
	}
	found, all := run.verify(checkers...)
	return found, slices.DeleteFunc(all, func(p Property) bool { return p.Checks == 0 && p.Violations == 0 })
}

// WithPath returns a copy of v whose evidence (Part) traces the path of the given record through the pipeline.
func (h *History) WithPath(v Violation, record uint64) Violation {
	v.filter = recordFilter(record)
	v.Part = h.evidence(&v)
	return v
}

// verify passes every event to the checkers, lets them check the end of the run, and attaches evidence to the
// violations that they have reported.
func (r *checkedRun) verify(checkers ...checker) ([]Violation, []Property) {
	h := r.history
	var endAt time.Duration
	for e := range h.runEvents { // all events up to the end of the run, and then the dead letters that were left
		for _, c := range checkers {
			c.observe(e)
		}
		// The run ends with its last event, not counting the reports of stored dead letters (EventKept). Those come from scans
		// that continue after the run.
		if e.Kind != EventKept {
			endAt = e.At
		}
	}
	for _, c := range checkers {
		if f, ok := c.(finisher); ok {
			f.finish(endAt)
		}
	}
	slices.SortStableFunc(r.violations, func(a, b Violation) int { return cmp.Compare(a.At, b.At) })
	for i := range r.violations {
		r.violations[i].Part = h.evidence(&r.violations[i])
	}
	return r.violations, r.properties()
}

// checkedRun is the state that all checkers of one run share: their input and their findings.
type checkedRun struct {
	history         *History
	expect          Expect
	violations      []Violation
	violationCounts map[string]int    // by property code, including violations that were not kept
	checkCounts     map[string]uint64 // how often each property was checked, by its code
}

func newCheckedRun(h *History, x Expect) *checkedRun {
	return &checkedRun{history: h, expect: x, violationCounts: make(map[string]int), checkCounts: make(map[string]uint64)}
}

// report records a violation of the property with the given code. Beyond maxViolationsPerProperty it only counts it.
func (r *checkedRun) report(code string, at time.Duration, filter eventFilter, format string, args ...any) {
	r.violationCounts[code]++
	if r.violationCounts[code] <= maxViolationsPerProperty {
		r.violations = append(r.violations, Violation{Rule: code, At: at, Text: fmt.Sprintf(format, args...), filter: filter})
	}
}

// evidence returns the last events up to the violation that match its filter, at most maxEvidenceEvents.
func (h *History) evidence(v *Violation) (events []Event) {
	for _, e := range h.All {
		if e.At > v.At {
			break
		}
		if e.At >= v.filter.since && v.filter.matches(e) {
			events = append(events, *e)
		}
	}
	return events[max(0, len(events)-maxEvidenceEvents):]
}

// matches reports whether the filter selects e, regardless of its time. The EventKind constants are declared in groups,
// and matches recognizes a group by its range.
//
// Actions of the cluster's simulated administrator are always selected. A fault is selected if the filter names its
// node. If the filter has a start time, all faults are selected, because any fault since then may be the cause.
func (f *eventFilter) matches(e *Event) bool {
	switch {
	// These kinds concern a record, but are declared outside the group of record events.
	case e.Kind == EventReplayed, e.Kind == EventKept, e.Kind == EventFailed, e.Kind == EventSalvaged:
		return f.record != nil && e.Record == *f.record
	// This kind, for a sender that removes unacked records from a link, is likewise declared outside the link events.
	case e.Kind == EventFreeProcs:
		return slices.Contains(f.nodes, e.Node) && slices.Contains(f.kinds, e.Kind)
	case e.Kind == EventWithdrawn:
		return slices.Contains(f.links, e.Life) // Life is the incarnation of the link that an event concerns
	// The administrator's actions, such as a replay, follow EventOver, which marks the end of the run.
	case e.Kind > EventOver:
		return true
	// The group from EventStarted to EventOver has the faults, the starts and stops of nodes, pauses, and the end of the run.
	case e.Kind >= EventStarted:
		return f.since > 0 || slices.Contains(f.nodes, e.Node)
	case f.record != nil && e.Record == *f.record && e.Kind >= EventRead && e.Kind <= EventStored: // the group of record events
		return true
	case e.Life != 0 && slices.Contains(f.links, e.Life):
		return f.kinds == nil || slices.Contains(f.kinds, e.Kind)
	}
	return slices.Contains(f.nodes, e.Node) && slices.Contains(f.kinds, e.Kind)
}

func (v *Violation) String() string { return fmt.Sprintf("%s at %v: %s", v.Rule, v.At, v.Text) }

// recordFilter selects the events of record n.
func recordFilter(n uint64) eventFilter { return eventFilter{record: &n} }

// nodeFilter selects the events that have the same node and the same kind as e.
func nodeFilter(e *Event) eventFilter {
	return eventFilter{nodes: []topology.NodeID{e.Node}, kinds: []EventKind{e.Kind}}
}
