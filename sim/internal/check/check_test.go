package check

import (
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/base/draw"
	"weir/topology"
)

// In the test histories, records pass through the roles source, work and sink.
const (
	tapNode       = topology.NodeID("source-1")
	workNode      = topology.NodeID("work-1")
	sinkNode      = topology.NodeID("sink-1")
	testPartition = "source/source-1"
	fullPath      = "source>work>sink"
)

// historyBuilder builds a history from a script, with a clock of its own.
type historyBuilder struct {
	h   History
	now time.Duration
}

// add runs the steps of a script. Each step is an event to append, a duration to wait, or a list of steps.
func (b *historyBuilder) add(steps ...any) *historyBuilder {
	for _, step := range steps {
		switch x := step.(type) {
		case time.Duration:
			b.now += x
		case Event:
			x.At = b.now
			b.h.Add(x)
		case []any:
			b.add(x...)
		}
	}
	return b
}

// newLink returns the ID of an incarnation of the link from work to sink.
func (b *historyBuilder) newLink(generation uint64) LifeID {
	l := topology.Link{Pipeline: "sim", Edge: topology.Edge{From: "work", To: "sink"}, From: workNode, To: sinkNode}
	return b.h.LifeID(Life{l, 1, generation})
}

// startupEvents starts the three nodes and opens the test partition, as generation 5 of source 77.
func startupEvents() []any {
	var all []any
	for _, id := range []topology.NodeID{tapNode, workNode, sinkNode} {
		all = append(all, Event{Kind: EventStarted, Node: id})
	}
	return append(all, Event{Kind: EventOpened, Node: tapNode, Text: testPartition, N: 1}, Event{Kind: EventSource, Node: tapNode, Record: 77, N: 5, Text: testPartition}, readAll())
}

func read(n uint64) Event {
	return Event{Kind: EventRead, Node: tapNode, Text: testPartition, Record: n, N: 1}
}
func readAll() Event { return Event{Kind: EventReadAll, Node: tapNode, Record: 9, N: 1} }
func acked(n uint64) Event {
	return Event{Kind: EventAcked, Node: tapNode, Text: testPartition, Record: n, N: 1}
}
func lowWater(n uint64) Event {
	return Event{Kind: EventLowWater, Node: tapNode, Text: testPartition, Record: 77, N: 5, M: n}
}
func written(n uint64, path string) Event {
	return Event{Kind: EventSunk, Node: sinkNode, Text: "sink", Record: n, Leaf: draw.Hash(path), N: 1}
}

// deliverRange returns the events in which records [lo, hi) are read, written and acked.
func deliverRange(lo, hi uint64) (all []any) {
	for n := lo; n < hi; n++ {
		all = append(all, read(n), written(n, fullPath), acked(n))
	}
	return all
}

// dedupSize returns the event in which the sink reports the size of its dedup set, and a bound on the records in it.
func dedupSize(roots uint32, below uint64) Event {
	return Event{Kind: EventSeen, Node: sinkNode, Record: 77, N: 5, M: below, Roots: roots}
}

func claimed(claim uint64) Event {
	return Event{Kind: EventClaimed, Node: workNode, Record: 77, N: claim}
}

// linkEvent returns an event of link l, on the sender or the receiver as its kind requires.
func linkEvent(k EventKind, l LifeID, n, m uint64) Event {
	id := sinkNode
	if k <= EventFreed {
		id = workNode
	}
	return Event{Kind: k, Node: id, Life: l, N: n, M: m}
}

// expected returns the expectations against which the test histories are checked.
func expected() Expect {
	return Expect{
		Outcomes: map[string]Outcome{"source": {All: []Outcome{{All: []Outcome{{Path: fullPath, Leaf: draw.Hash(fullPath)}}}}}},
		Capacity: map[string]int{"work": 10, "sink": 10}, Tagged: map[string]int{"tagged": 2}, Attempts: 3, Memory: 1000, Settle: 10 * time.Second,
		Whole: map[string]bool{"whole": true}, Keys: 400,
	}
}

// Each scripted history must yield the violations planted in it, and no others.
func TestCheckersReportExactViolations(t *testing.T) {
	const after = 11 * time.Second
	s := new(historyBuilder)
	one, two := s.newLink(1), s.newLink(2)
	open := []any{linkEvent(EventLinkAccept, one, 0, 1), linkEvent(EventLinkOpen, one, 0, 1)}
	flows := []any{open, linkEvent(EventSent, one, 0, 1), linkEvent(EventTaken, one, 1, 21), linkEvent(EventGranted, one, 1, 21)}
	fault := []any{Event{Kind: EventFaultBegin}, Event{Kind: EventFaultEnd}}
	lost := []any{open, linkEvent(EventSent, one, 0, 1), linkEvent(EventTaken, one, 1, 21), fault}
	state := func(id topology.NodeID, index, hash, log uint64) Event {
		return Event{Kind: EventState, Node: id, N: index, State: &StateSeen{Index: index, Hash: hash, LogID: log}}
	}
	layout := func(id topology.NodeID, links ...LinkSeen) Event {
		return Event{Kind: EventLayout, Node: id, N: 4, State: &StateSeen{Epoch: 4, Layout: links}}
	}
	link := LinkSeen{9, workNode, sinkNode}
	elected := func(id topology.NodeID, term uint64) Event { return Event{Kind: EventElected, Node: id, N: term} }
	pause := func(k EventKind, role string) Event { return Event{Kind: k, Text: role} }
	pauses := func(role string) []any { return []any{pause(EventPauseAsked, role), pause(EventPaused, role)} }
	source := func(gen, next uint64) Event {
		return Event{Kind: EventSource, Node: tapNode, Record: 77, N: gen, M: next, Text: testPartition}
	}
	node := func(k EventKind, id topology.NodeID) Event { return Event{Kind: k, Node: id} }
	spooled := func(id topology.NodeID, n uint64) []any {
		return []any{read(n), Event{Kind: EventSunk, Node: id, Text: "whole", Record: n, Leaf: draw.Hash(fullPath), N: 1}, acked(n)}
	}
	for _, test := range []struct {
		name  string
		steps []any
		want  []string // the property code of each violation, sorted
	}{
		{"a record arrives and is acked", []any{read(0), written(0, fullPath), acked(0), lowWater(1), after}, nil},
		{"acked before it is durable", []any{read(0), acked(0)}, []string{"I1"}},
		{"acked and never read", []any{acked(3)}, []string{"I1"}},
		{"written twice is allowed", []any{read(0), written(0, fullPath), written(0, fullPath), acked(0)}, nil},
		{"written by a path that the graph does not have", []any{read(0), written(0, "source>sink")}, []string{"I2"}},
		{"written and never read", []any{written(0, fullPath)}, []string{"I2"}},
		{"a body that nobody sent", []any{Event{Kind: EventBroken, Text: "nonsense"}}, []string{"I2"}},
		{"a merge has other parts", []any{Event{Kind: EventParts, Node: workNode, Text: "nonsense"}}, []string{"I20"}},
		{"two nodes of a whole role", []any{spooled("whole-1", 1), spooled("whole-2", 2), spooled("whole-1", 401)}, nil},
		{"two nodes of a whole role with one key", []any{spooled("whole-1", 1), spooled("whole-2", 401)}, []string{"I18"}},
		{"a mark over a gap", []any{read(0), read(1), written(1, fullPath), acked(1), lowWater(2), time.Millisecond, written(0, fullPath), acked(0)}, []string{"I3"}},
		{"a mark a moment before its ack", []any{read(0), written(0, fullPath), lowWater(1), acked(0)}, nil},
		{"an ack from before its tap opened again", []any{deliverRange(0, 2), Event{Kind: EventOpened, Node: tapNode, Text: testPartition, Record: 2, N: 2}, acked(1)}, nil},
		{"a last mark, and the same generation again", []any{read(0), written(0, fullPath), acked(0), lowWater(1), Event{Kind: EventOpened, Node: tapNode, Text: testPartition, N: 2}, source(5, 0)}, nil},
		{"a mark that falls", []any{read(0), written(0, fullPath), acked(0), lowWater(1), time.Millisecond, lowWater(0)}, []string{"I3"}},
		{"a sink remembers what was not acked", []any{deliverRange(0, 300), dedupSize(300, 300)}, nil},
		{"a sink forgets by pages", []any{deliverRange(0, 300), lowWater(250), lowWater(250), deliverRange(300, 301), dedupSize(51+63, 301)}, nil},
		{"a sink does not forget", []any{deliverRange(0, 300), lowWater(250), lowWater(250), deliverRange(300, 301), dedupSize(51+64, 301)}, []string{"I15"}},
		{"a sink that got no record since a mark", []any{deliverRange(0, 300), lowWater(250), lowWater(250), dedupSize(300, 300)}, nil},
		{"a mark that was not sent yet", []any{deliverRange(0, 300), lowWater(250), deliverRange(300, 301), dedupSize(301, 301)}, nil},
		{"a sink remembers what its tap read again", []any{deliverRange(0, 300), lowWater(250), lowWater(250), deliverRange(300, 301), source(5, 20), dedupSize(301, 301)}, []string{"I15"}},
		{"a sink remembers what its tap had read before", []any{deliverRange(0, 300), lowWater(20), lowWater(20), deliverRange(300, 301), source(5, 20), deliverRange(20, 300), lowWater(250), lowWater(250), deliverRange(300, 301), dedupSize(281, 301)}, nil},
		{"a sink remembers an older generation", []any{deliverRange(0, 300), lowWater(250), lowWater(250), deliverRange(300, 301), source(6, 0), dedupSize(301, 301)}, nil},
		{"a fourth attempt", []any{read(0), Event{Kind: EventHandled, Node: workNode, Text: "work", N: 4}, written(0, fullPath), acked(0)}, []string{"I9"}},
		{"a node without the tag works", []any{read(0), Event{Kind: EventHandled, Node: "tagged-3.2", Text: "tagged", N: 1}, written(0, fullPath), acked(0)}, []string{"A25"}},
		{"a node with the tag works", []any{read(0), Event{Kind: EventHandled, Node: "tagged-2.3", Text: "tagged", N: 1}, written(0, fullPath), acked(0)}, nil},
		{"never acked", []any{read(0), after}, []string{"I13"}},
		{"not acked yet", []any{read(0), 5 * time.Second}, nil},
		{"not acked yet since a fault", []any{read(0), after, node(EventFrozen, workNode), node(EventThawed, workNode), 5 * time.Second}, nil},
		{"never acked, a frozen node died", []any{read(0), node(EventFrozen, workNode), node(EventKilled, workNode), node(EventStarted, workNode), after}, []string{"I13"}},
		{"never acked, its tap is dead", []any{read(0), node(EventKilled, tapNode), after}, nil},
		{"never acked, a role has no node", []any{read(0), node(EventKilled, workNode), after}, nil},
		{"its tap does not read", []any{Event{Kind: EventOpened, Node: tapNode, Text: testPartition, N: 2}, after}, []string{"I13"}},
		{"its tap does not read, it is paused", []any{pauses("source"), Event{Kind: EventOpened, Node: tapNode, Text: testPartition, N: 2}, after}, nil},
		{"its tap does not read, and was resumed", []any{pauses(""), Event{Kind: EventOpened, Node: tapNode, Text: testPartition, N: 2}, pause(EventResumed, ""), after}, []string{"I13"}},
		{"never acked, a role is paused", []any{read(0), pauses("work"), after}, nil},
		{"never acked since a pause", []any{read(0), pauses("work"), pause(EventResumed, "work"), after}, []string{"I13"}},
		{"a paused tap reads one record more", []any{pauses(""), after, read(0), written(0, fullPath), acked(0)}, nil},
		{"a paused tap reads on", []any{pauses("source"), after, read(0), read(1), written(0, fullPath), written(1, fullPath), acked(0), acked(1)}, []string{"A6"}},
		{"the taps of a paused pipeline read on", []any{pauses(""), after, read(0), read(1), written(0, fullPath), written(1, fullPath), acked(0), acked(1)}, []string{"A6"}},
		{"a paused role takes records", []any{open, linkEvent(EventSent, one, 0, 1), pauses("sink"), after, linkEvent(EventTaken, one, 1, 21), linkEvent(EventGranted, one, 1, 21)}, []string{"A6"}},
		{"a role takes records just after the pause", []any{open, linkEvent(EventSent, one, 0, 1), pauses("sink"), time.Millisecond, linkEvent(EventTaken, one, 1, 21), linkEvent(EventGranted, one, 1, 21)}, nil},
		{"a role takes records after the request to pause", []any{open, linkEvent(EventSent, one, 0, 1), pause(EventPauseAsked, "sink"), after, linkEvent(EventTaken, one, 1, 21), linkEvent(EventGranted, one, 1, 21)}, nil},
		{"another role is paused", []any{open, linkEvent(EventSent, one, 0, 1), pauses("work"), after, linkEvent(EventTaken, one, 1, 21), linkEvent(EventGranted, one, 1, 21)}, nil},

		{"a link flows", []any{flows, linkEvent(EventDone, one, 0, 1), linkEvent(EventFreed, one, 0, 1), after}, nil},
		{"sent beyond the limit", []any{open, linkEvent(EventSent, one, 0, 2)}, []string{"I4"}},
		{"a missing link seq", []any{flows, linkEvent(EventSent, one, 2, 3), after}, []string{"I4", "I7"}},
		{"a limit that nobody granted", []any{open, linkEvent(EventGranted, one, 0, 7)}, []string{"I4"}},
		{"taken and never sent", []any{open, linkEvent(EventTaken, one, 1, 21)}, []string{"I4"}},
		{"a limit taken back", []any{flows, linkEvent(EventTaken, one, 1, 20)}, []string{"I4", "I7"}},
		{"two generations at once", []any{open, linkEvent(EventLinkAccept, two, 0, 1)}, []string{"I5"}},
		{"a generation after another", []any{open, linkEvent(EventLinkEnd, one, 0, 0), linkEvent(EventLinkAccept, two, 0, 1)}, nil},
		{"a claim after another", []any{claimed(3), claimed(4), claimed(4)}, nil},
		{"an older claim", []any{claimed(4), claimed(3)}, []string{"I5"}},
		{"an older claim at a node that started again", []any{claimed(4), node(EventKilled, workNode), node(EventStarted, workNode), claimed(3)}, nil},
		{"an older generation", []any{linkEvent(EventLinkAccept, two, 0, 1), linkEvent(EventLinkEnd, two, 0, 1), open}, []string{"I5"}},
		{"taken after the end", []any{open, linkEvent(EventSent, one, 0, 1), linkEvent(EventLinkEnd, one, 0, 1), linkEvent(EventTaken, one, 1, 21)}, []string{"I5"}},
		{"a sender lets a record go without an ack", []any{flows, linkEvent(EventFreed, one, 0, 1)}, []string{"I6"}},
		{"acked and not taken", []any{open, linkEvent(EventSent, one, 0, 1), linkEvent(EventDone, one, 0, 1)}, []string{"I6"}},
		{"taken at the time of its ack", []any{open, linkEvent(EventSent, one, 0, 1), linkEvent(EventDone, one, 0, 1), linkEvent(EventTaken, one, 1, 21), linkEvent(EventGranted, one, 1, 21), after}, nil},
		{"credit does not come back", []any{open, linkEvent(EventSent, one, 0, 1), linkEvent(EventTaken, one, 1, 20)}, []string{"I7"}},
		{"more credit than there is", []any{open, linkEvent(EventSent, one, 0, 1), linkEvent(EventTaken, one, 1, 2*maxHighLatencyCredit+9)}, []string{"I7"}},
		{"a limit that never arrives", []any{open, linkEvent(EventSent, one, 0, 1), linkEvent(EventTaken, one, 1, 21), after}, []string{"I7"}},
		{"a limit from the end of a fault, on its way", []any{lost, 9 * time.Second}, nil},
		{"a limit from the end of a fault that never arrives", []any{lost, after}, []string{"I7"}},
		{"a limit from the end of a fault, on an old link", []any{open, after, linkEvent(EventSent, one, 0, 1), linkEvent(EventTaken, one, 1, 21), fault, 2 * time.Second}, []string{"I7"}},
		{"a limit from after the fault that never arrives", []any{fault, time.Millisecond, open, linkEvent(EventSent, one, 0, 1), linkEvent(EventTaken, one, 1, 21), 2 * time.Second}, []string{"I7"}},
		{"an acceptance from the end of a fault, on its way", []any{linkEvent(EventLinkAccept, one, 0, 1), fault, 9 * time.Second}, nil},
		{"a node holds too much", []any{Event{Kind: EventHeld, Node: workNode, N: 1001}}, []string{"I8"}},
		{"the link to a dead receiver ends", []any{open, 5 * time.Second, node(EventKilled, sinkNode), time.Second, linkEvent(EventLinkClose, one, 0, 0), after}, nil},
		{"the link to a dead receiver stays", []any{open, linkEvent(EventSent, one, 0, 1), 5 * time.Second, node(EventKilled, sinkNode), after}, []string{"F3"}},
		{"the link to a starved receiver ends later", []any{open, linkEvent(EventSent, one, 0, 1), Event{Kind: EventFaultBegin, Node: sinkNode, Text: "starve it 2s"}, 5 * time.Second, node(EventKilled, sinkNode), 5 * time.Second, linkEvent(EventLinkClose, one, 0, 0)}, nil},
		{"the link to a starved receiver ends too late", []any{open, linkEvent(EventSent, one, 0, 1), Event{Kind: EventFaultBegin, Node: sinkNode, Text: "starve it 2s"}, 5 * time.Second, node(EventKilled, sinkNode), 11 * time.Second, linkEvent(EventLinkClose, one, 0, 0)}, []string{"F3"}},
		{"another node is starved", []any{open, linkEvent(EventSent, one, 0, 1), Event{Kind: EventFaultBegin, Node: tapNode, Text: "starve it 2s"}, 5 * time.Second, node(EventKilled, sinkNode), 5 * time.Second, linkEvent(EventLinkClose, one, 0, 0)}, []string{"F3"}},
		{"an empty link to a dead receiver stays", []any{open, 5 * time.Second, node(EventKilled, sinkNode), after}, nil},
		{"it stays, and its record was withdrawn", []any{open, linkEvent(EventSent, one, 0, 1), linkEvent(EventWithdrawn, one, 0, 1), 5 * time.Second, node(EventKilled, sinkNode), after}, nil},
		{"it stays with a later record", []any{open, 5 * time.Second, node(EventKilled, sinkNode), after, linkEvent(EventSent, one, 0, 1), after}, []string{"F3"}},
		{"the link to a frozen receiver ends too late", []any{open, linkEvent(EventSent, one, 0, 1), 5 * time.Second, node(EventFrozen, sinkNode), 4 * time.Second, linkEvent(EventLinkClose, one, 0, 0)}, []string{"F3"}},
		{"the receiver is frozen for a short time", []any{open, 5 * time.Second, node(EventFrozen, sinkNode), 2 * time.Second, node(EventThawed, sinkNode), after}, nil},
		{"a young link to a dead receiver ends", []any{open, time.Second, node(EventKilled, sinkNode), 5 * time.Second, linkEvent(EventLinkClose, one, 0, 0), after}, nil},
		{"a young link to a dead receiver stays", []any{open, linkEvent(EventSent, one, 0, 1), time.Second, node(EventKilled, sinkNode), after}, []string{"F3"}},
		{"the receiver starts again, and its old link stays", []any{open, linkEvent(EventSent, one, 0, 1), 5 * time.Second, node(EventKilled, sinkNode), time.Second, node(EventStarted, sinkNode), after}, []string{"F3"}},
		{"the receiver starts again, and its old link ends", []any{open, 5 * time.Second, node(EventKilled, sinkNode), time.Second, node(EventStarted, sinkNode), linkEvent(EventLinkClose, one, 0, 0), after}, nil},
		{"the sender starts again", []any{flows, linkEvent(EventSent, one, 1, 3), node(EventKilled, workNode), time.Second, node(EventStarted, workNode), after, node(EventKilled, sinkNode), after, node(EventStarted, sinkNode), after}, nil},
		{"never acked, its tap is back", []any{read(0), node(EventKilled, tapNode), time.Second, node(EventStarted, tapNode), after}, []string{"I13"}},

		{"one leader in each term", []any{elected(workNode, 1), elected(sinkNode, 2), elected(sinkNode, 2)}, nil},
		{"two leaders in a term", []any{elected(workNode, 2), elected(sinkNode, 2)}, []string{"I11"}},
		{"one of them in a new log", []any{elected(workNode, 2), state(workNode, 1<<logIndexBits, 1, 8), time.Second, elected(sinkNode, 2)}, nil},
		{"one state for each index", []any{state(workNode, 5, 1, 8), state(sinkNode, 6, 2, 8), state(sinkNode, 5, 1, 8)}, nil},
		{"two states of one index", []any{state(workNode, 5, 1, 8), state(sinkNode, 5, 2, 8)}, []string{"I11"}},
		{"another log", []any{state(workNode, 5, 1, 8), state(sinkNode, 5, 1, 9)}, []string{"I14"}},
		{"no log yet", []any{state(workNode, 5, 1, 8), state(sinkNode, 0, 3, 0)}, nil},
		{"both ends of a link", []any{layout(workNode, link), layout(sinkNode, link)}, nil},
		{"one end of a link", []any{layout(workNode, link), layout(sinkNode, LinkSeen{8, workNode, sinkNode})}, []string{"I12", "I12"}},
		{"a link to a node without links", []any{layout(workNode, link), layout(sinkNode)}, nil},
		{"much is sent again", []any{after, linkEvent(EventLinkAccept, one, 0, 4000), linkEvent(EventLinkOpen, one, 0, 4000), Event{Kind: EventSent, Node: workNode, Life: one, M: 2000, Again: 300}}, []string{"I16"}},
		{"much is sent again after a fault", []any{linkEvent(EventLinkAccept, one, 0, 4000), linkEvent(EventLinkOpen, one, 0, 4000), Event{Kind: EventSent, Node: workNode, Life: one, M: 2000, Again: 300}}, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := new(historyBuilder)
			s.newLink(1)
			s.newLink(2)
			s.add(time.Second, startupEvents(), test.steps, Event{Kind: EventHeld, Node: workNode})
			var got []string
			for _, v := range Check(&s.h, expected()) {
				got = append(got, v.Rule)
				t.Log(s.h.Story(&v))
			}
			slices.Sort(got)
			if !slices.Equal(got, test.want) {
				t.Errorf("violated: %q, want %q", got, test.want)
			}
		})
	}
}

// The story of a violation has a line for each event of its record, and no others.
func TestStoryShowsOnlyEventsOfRecord(t *testing.T) {
	s := new(historyBuilder)
	s.add(startupEvents(), time.Second, read(0), read(1), time.Millisecond,
		Event{Kind: EventHandled, Node: workNode, Record: 1, N: 1, Text: "work"}, acked(1), written(0, fullPath), acked(0))
	vs := Check(&s.h, expected())
	if len(vs) != 1 {
		t.Fatalf("%d violations, want one: %v", len(vs), vs)
	}
	const want = `I1 at 1.001s: record 0:1 was acked to its tap before it was durable as source>work>sink
      1.0000s  source-1 reads record 0:1
      1.0010s  work-1 (work) gets record 0:1, attempt 1
      1.0010s  source-1 gets the ack of record 0:1
`
	if got := s.h.Story(&vs[0]); got != want {
		t.Errorf("the story is\n%s\nwant\n%s", got, want)
	}
}

func TestEventFormatsMatchArguments(t *testing.T) {
	s := new(historyBuilder)
	for k := EventOpened; k <= EventFaultEnd; k++ {
		line := s.h.formatEvent(&Event{Kind: k, Node: "n1", Life: s.newLink(1), Text: "text", N: 2, M: 3, State: &StateSeen{}})
		if strings.Contains(line, "%!") || !strings.Contains(line, "n1 ") {
			t.Errorf("kind %d: %q", k, line)
		}
	}
}

// Only a few violations are kept of a property that is violated very often.
func TestViolationsAreBounded(t *testing.T) {
	s := new(historyBuilder)
	s.add(startupEvents())
	for n := range uint64(1000) {
		s.add(read(n), acked(n))
	}
	vs := Check(&s.h, expected())
	if len(vs) != maxViolationsPerProperty {
		t.Errorf("%d violations are kept, want %d", len(vs), maxViolationsPerProperty)
	}
	for _, v := range vs {
		if len(v.Part) == 0 || len(v.Part) > maxEvidenceEvents {
			t.Errorf("a violation is shown by %d events", len(v.Part))
		}
	}
}
