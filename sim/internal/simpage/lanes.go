package simpage

import (
	"fmt"
	"slices"
	"strings"

	"weir/sim/internal/check"
	"weir/sim/internal/timeline"
)

// A span is an interval that the HTML report of a simulated run draws as a bar on its time axis. From and To are in
// seconds. The time axis is divided into steps of equal length.
type span struct {
	From float64 `json:"from"`
	To   float64 `json:"to"`
	Kind string  `json:"kind"` // the CSS class: "fault", "harmless", "down" or "leads"
	Text string  `json:"text"`
	Of   string  `json:"of,omitempty"` // what the span belongs to: the scenario line that caused a fault, or the name of the leader
}

// A nodeLane is the row of the page's timeline that shows one node across all its restarts: how much work the node did,
// and when it was down or affected by a fault.
type nodeLane struct {
	Name  string   `json:"name"`
	Work  []uint64 `json:"work"` // records read or received from links, for each step of the time axis
	Spans []*span  `json:"spans"`

	openSpans []*span // the spans that are not closed yet
}

// openSpan opens a span at the time of e. It extends to the end of the run unless it is closed earlier.
func (l *nodeLane) openSpan(a timeAxis, e *check.Event, kind, text string) {
	s := &span{From: e.At.Seconds(), To: a.end.Seconds(), Kind: kind, Text: text}
	l.Spans = append(l.Spans, s)
	l.openSpans = append(l.openSpans, s)
}

// closeSpan closes the oldest open span that has the given text.
func (l *nodeLane) closeSpan(e *check.Event, text string) {
	if i := slices.IndexFunc(l.openSpans, func(s *span) bool { return s.Text == text }); i >= 0 {
		l.openSpans[i].To = e.At.Seconds()
		l.openSpans = slices.Delete(l.openSpans, i, i+1)
	}
}

func (l *nodeLane) closeAllSpans(e *check.Event) {
	for _, s := range l.openSpans {
		s.To = e.At.Seconds()
	}
	l.openSpans = nil
}

// applyEvent opens and closes spans according to an event of the lane's node.
func (l *nodeLane) applyEvent(a timeAxis, e *check.Event) {
	switch e.Kind {
	case check.EventStarted:
		l.closeAllSpans(e)
	case check.EventKilled:
		l.closeAllSpans(e)
		l.openSpan(a, e, "down", "killed")
	case check.EventStopped:
		l.closeAllSpans(e)
		l.openSpan(a, e, "down", "left")
	case check.EventFrozen:
		l.openSpan(a, e, "fault", "frozen")
	case check.EventThawed:
		l.closeSpan(e, "frozen")
	case check.EventFaultBegin:
		l.openSpan(a, e, "fault", e.Text)
	case check.EventFaultEnd:
		l.closeSpan(e, e.Text)
	}
}

// buildLanes returns a lane for each node, in the order in which the nodes first started.
func buildLanes(a timeAxis, events []*check.Event, faults []timeline.Span) (lanes []*nodeLane) {
	byName := make(map[string]*nodeLane)
	dequeued := make(map[check.LifeID]uint64) // by link incarnation (a LifeID): how many records handlers have dequeued so far
	// networkFaults holds the scenario lines whose faults affect the network, and whose events therefore name no node. A
	// fault's line is the Text of its events, and the Step of its sim.Span.
	networkFaults := make(map[string]bool)
	for _, e := range events {
		name := check.NameOf(e.Node)
		if e.Kind == check.EventStarted && byName[name] == nil {
			byName[name] = &nodeLane{Name: name, Work: make([]uint64, a.numSteps()), Spans: []*span{}}
			lanes = append(lanes, byName[name])
		}
		switch l := byName[name]; {
		case l == nil && e.Kind == check.EventFaultBegin:
			networkFaults[e.Text] = true
		case l == nil:
		case e.Kind == check.EventRead:
			l.Work[a.stepIndex(e.At)]++
		// EventTaken means that handlers have dequeued records from a link. e.Life identifies the link's incarnation, and e.N
		// is how many have been dequeued from it in total.
		case e.Kind == check.EventTaken:
			l.Work[a.stepIndex(e.At)] += e.N - min(dequeued[e.Life], e.N)
			dequeued[e.Life] = e.N
		default:
			l.applyEvent(a, e)
		}
	}
	// A network fault is shown on the lanes of the nodes that its description mentions.
	for _, f := range faults {
		words := strings.Fields(f.Text)
		for _, word := range words {
			if l := byName[strings.Trim(word, "()")]; l != nil && networkFaults[f.Step] && !f.Harmless {
				l.Spans = append(l.Spans, &span{From: f.From.Seconds(), To: f.To.Seconds(), Kind: "fault", Text: words[0]})
			}
		}
	}
	return lanes
}

// parsePlacement returns the roles of each node. placement has a line of the form "node NAME roles ROLE..." for each.
func parsePlacement(placement string) map[string]string {
	roles := make(map[string]string)
	for line := range strings.Lines(placement) {
		if words := strings.Fields(line); len(words) > 3 {
			roles[words[1]] = strings.Join(words[3:], ", ")
		}
	}
	return roles
}

// leaderTerms returns a span for each Raft term that had a leader. A span ends at the next election, when the leader
// exits, or at the first sample without a leader. A sample is the simulator's periodic snapshot of the cluster's status.
func leaderTerms(a timeAxis, events []*check.Event, samples []timeline.Sample) (terms []*span) {
	last := new(span)
	for _, e := range events {
		name := check.NameOf(e.Node)
		exited := e.Kind == check.EventKilled || e.Kind == check.EventStopped
		if e.Kind == check.EventElected || exited && name == last.Of {
			last.To = min(last.To, e.At.Seconds())
		}
		if e.Kind != check.EventElected {
			continue
		}
		// In an election event, N is the Raft term.
		last = &span{From: e.At.Seconds(), To: a.end.Seconds(), Kind: "leads", Text: fmt.Sprintf("%s, term %d", name, e.N), Of: name}
		// Led is true if the cluster had a leader at the time of the sample.
		if i := slices.IndexFunc(samples, func(s timeline.Sample) bool { return s.At > e.At && !s.Led }); i >= 0 {
			last.To = samples[i].At.Seconds()
		}
		terms = append(terms, last)
	}
	return terms
}
