package simpage

import (
	"fmt"
	"slices"
	"strings"

	"weir/sim"
	"weir/sim/check"
)

// span is a bar on the time axis.
type span struct {
	From float64 `json:"from"`
	To   float64 `json:"to"`
	Kind string  `json:"kind"` // its class in the style sheet: fault, down or leads
	Text string  `json:"text"`
	Of   string  `json:"of,omitempty"` // the scenario's step of a fault, or the node that leads
}

// lane is a node, over all its restarts.
type lane struct {
	Name  string   `json:"name"`
	Work  []uint64 `json:"work"` // records that it read or took from links, by step
	Spans []*span  `json:"spans"`

	open []*span // those that have not ended
}

func (l *lane) begin(a axis, e *check.Event, kind, text string) {
	s := &span{From: e.At.Seconds(), To: a.end.Seconds(), Kind: kind, Text: text}
	l.Spans = append(l.Spans, s)
	l.open = append(l.open, s)
}

// end ends the oldest open span with this text.
func (l *lane) end(e *check.Event, text string) {
	if i := slices.IndexFunc(l.open, func(s *span) bool { return s.Text == text }); i >= 0 {
		l.open[i].To = e.At.Seconds()
		l.open = slices.Delete(l.open, i, i+1)
	}
}

func (l *lane) endAll(e *check.Event) {
	for _, s := range l.open {
		s.To = e.At.Seconds()
	}
	l.open = nil
}

func (l *lane) see(a axis, e *check.Event) {
	switch e.Kind {
	case check.EventStarted:
		l.endAll(e)
	case check.EventKilled:
		l.endAll(e)
		l.begin(a, e, "down", "killed")
	case check.EventStopped:
		l.endAll(e)
		l.begin(a, e, "down", "left")
	case check.EventFrozen:
		l.begin(a, e, "fault", "frozen")
	case check.EventThawed:
		l.end(e, "frozen")
	case check.EventFaultBegin:
		l.begin(a, e, "fault", e.Text)
	case check.EventFaultEnd:
		l.end(e, e.Text)
	}
}

// lanes returns a lane for each node, in the order of their first starts.
func lanes(a axis, events []*check.Event, faults []sim.Span) (all []*lane) {
	named := make(map[string]*lane)
	taken := make(map[check.LifeID]uint64)
	network := make(map[string]bool) // the steps whose events name no node
	for _, e := range events {
		name := check.NameOf(e.Node)
		if e.Kind == check.EventStarted && named[name] == nil {
			named[name] = &lane{Name: name, Work: make([]uint64, a.steps()), Spans: []*span{}}
			all = append(all, named[name])
		}
		switch l := named[name]; {
		case l == nil && e.Kind == check.EventFaultBegin:
			network[e.Text] = true
		case l == nil:
		case e.Kind == check.EventRead:
			l.Work[a.index(e.At)]++
		case e.Kind == check.EventTaken:
			l.Work[a.index(e.At)] += e.N - min(taken[e.Life], e.N)
			taken[e.Life] = e.N
		default:
			l.see(a, e)
		}
	}
	// A fault of the network appears on the nodes that its text names.
	for _, f := range faults {
		words := strings.Fields(f.Text)
		for _, word := range words {
			if l := named[strings.Trim(word, "()")]; l != nil && network[f.Step] {
				l.Spans = append(l.Spans, &span{From: f.From.Seconds(), To: f.To.Seconds(), Kind: "fault", Text: words[0]})
			}
		}
	}
	return all
}

// rolesOf returns the roles of each node, from lines such as "node a roles log fields".
func rolesOf(placement string) map[string]string {
	roles := make(map[string]string)
	for line := range strings.Lines(placement) {
		if words := strings.Fields(line); len(words) > 3 {
			roles[words[1]] = strings.Join(words[3:], ", ")
		}
	}
	return roles
}

// leaders returns the terms. One ends with the next election, with its node, or at the first sample without a leader.
func leaders(a axis, events []*check.Event, samples []sim.Sample) (terms []*span) {
	last := new(span)
	for _, e := range events {
		name := check.NameOf(e.Node)
		gone := e.Kind == check.EventKilled || e.Kind == check.EventStopped
		if e.Kind == check.EventElected || gone && name == last.Of {
			last.To = min(last.To, e.At.Seconds())
		}
		if e.Kind != check.EventElected {
			continue
		}
		last = &span{From: e.At.Seconds(), To: a.end.Seconds(), Kind: "leads", Text: fmt.Sprintf("%s, term %d", name, e.N), Of: name}
		if i := slices.IndexFunc(samples, func(s sim.Sample) bool { return s.At > e.At && !s.Led }); i >= 0 {
			last.To = samples[i].At.Seconds()
		}
		terms = append(terms, last)
	}
	return terms
}
