package check

import (
	"slices"
	"testing"
	"time"

	"weir/internal/base/draw"
	"weir/topology"
)

// expectedWithFates extends expected with planned failures and double outputs at the role "work".
func expectedWithFates() Expect {
	x := expected()
	x.Once = true
	fates := map[uint64]Fate{1: {Poison: true, AtOnce: true}, 2: {Poison: true}, 3: {Kills: true}, 4: {Pair: true}, 5: {Fails: 2}}
	x.Fate = func(role string, n uint64, _ string) Fate {
		if role == "work" {
			return fates[n]
		}
		return Fate{}
	}
	leaf := func(path string) Outcome {
		return Outcome{Path: path, Leaf: draw.Hash(path), Letter: deadLetterID(path)}
	}
	second := Outcome{Path: "source>work+", All: []Outcome{leaf("source>work+>sink")}}
	work := Outcome{
		Path: "source>work", Letter: deadLetterID("source>work"), All: []Outcome{leaf(fullPath)},
		Second: &second, Paired: func(n uint64) bool { return fates[n].Pair }, Mixed: true,
	}
	x.Outcomes = map[string]Outcome{"source": {Path: "source", Letter: deadLetterID("source"), All: []Outcome{work}}}
	return x
}

func TestAttemptAndDeadLetterViolations(t *testing.T) {
	const after = 11 * time.Second
	handled := func(n, attempt uint64) []any {
		return []any{Event{Kind: EventHandled, Node: workNode, Record: n, Leaf: draw.Hash("source"), Text: "work", N: attempt}, time.Millisecond}
	}
	letter := func(n, attempt uint64) Event {
		return Event{Kind: EventLetter, Node: workNode, Record: n, Leaf: deadLetterID("source>work"), Text: "work", N: attempt}
	}
	stored := func(id topology.NodeID, n uint64, path string) Event {
		return Event{Kind: EventStored, Node: id, Record: n, Leaf: draw.Hash(path), Text: "sink"}
	}
	crashed := func(n uint64) []any {
		return []any{
			Event{Kind: EventCrashed, Node: workNode, Record: n}, Event{Kind: EventKilled, Node: workNode}, time.Second,
			Event{Kind: EventStarted, Node: workNode}, time.Second,
		}
	}
	attempt := []any{Event{Kind: EventHandled, Node: workNode, Record: 0, Leaf: draw.Hash("source"), Text: "work", N: 1}, time.Millisecond}
	linkLost := func(l LifeID) []any {
		return []any{attempt, Event{Kind: EventLinkClose, Node: tapNode, Life: l}, time.Millisecond}
	}
	over := Event{Kind: EventOver}
	s := new(historyBuilder)
	toSink := s.newLink(1)
	toWork := s.h.LifeID(Life{topology.Link{Edge: topology.Edge{From: "source", To: "work"}, From: tapNode, To: workNode}, 1, 1})
	peer := Life{topology.Link{Edge: topology.Edge{From: "source", To: "work"}, From: tapNode, To: "work-2"}, 1, 1}
	toPeer := s.h.LifeID(peer)
	breaks := func(id topology.NodeID) Event {
		return Event{Kind: EventFaultBegin, Node: id, Text: "break " + string(id)}
	}
	linked := func(l LifeID) Event { return Event{Kind: EventLinkOpen, Node: tapNode, Life: l} }
	accepted, closed := Event{Kind: EventLinkAccept, Node: workNode, Life: toWork}, Event{Kind: EventLinkClose, Node: tapNode, Life: toWork}
	ejected := Event{Kind: EventLinkClose, Node: tapNode, Life: toWork, N: 1}
	reopened, otherSender := s.h.Life(toWork), s.h.Life(toWork)
	reopened.Generation++
	otherSender.Link.From = "source-2"
	fromOther := s.h.LifeID(otherSender)
	// crashesAfter has record 3 crash its node on a link that ends with the event end, and then n more times on the next link.
	crashesAfter := func(end Event, n int) []any {
		return []any{
			read(3), Event{Kind: EventLinkAccept, Node: workNode, Life: end.Life}, handled(3, 1), end, crashed(3), time.Millisecond,
			Event{Kind: EventLinkEnd, Node: workNode, Life: end.Life},
			Event{Kind: EventLinkAccept, Node: workNode, Life: s.h.LifeID(reopened)},
			slices.Repeat([]any{handled(3, 1), crashed(3)}, n), letter(3, 4), acked(3),
		}
	}
	// crashesOfNewReader has record 3 crash its node n times after its partition is opened again.
	crashesOfNewReader := func(before []any, n int) []any {
		return []any{
			before, time.Millisecond, Event{Kind: EventOpened, Node: tapNode, Text: testPartition, N: 2}, read(3),
			slices.Repeat([]any{handled(3, 1), crashed(3)}, n), letter(3, 4), acked(3),
		}
	}
	deadLettered := []any{linked(toWork), breaks(workNode), time.Minute}
	for n := range uint64(3) {
		deadLettered = append(deadLettered, handled(0, n+1), Event{Kind: EventFailed, Node: workNode, Text: "work", N: n + 1})
	}
	for _, otherKey := range []uint64{1, 2} {
		deadLettered = append(deadLettered, Event{Kind: EventFailed, Node: workNode, Record: otherKey, Text: "work", N: 1})
	}
	deadLettered = append(deadLettered, read(0), letter(0, 3), acked(0))
	for _, test := range []struct {
		name  string
		steps []any
		want  []string
	}{
		{"a poison record", []any{read(1), handled(1, 1), letter(1, 1), acked(1), after}, nil},
		{"a poison record that does not say so", []any{read(2), handled(2, 1), handled(2, 2), handled(2, 3), letter(2, 3), acked(2), after}, nil},
		{"it is given up too early", []any{read(2), handled(2, 1), handled(2, 2), letter(2, 2), acked(2), after}, []string{"I9"}},
		{"the only node is broken", deadLettered, nil},
		{"and its link has ended only at the sender", []any{accepted, deadLettered[:3], closed, deadLettered[3:]}, nil},
		{"and its link has ended at both ends", []any{accepted, deadLettered[:3], closed, Event{Kind: EventLinkEnd, Node: workNode, Life: toWork}, deadLettered[3:]}, []string{"I9"}},
		{"one of two nodes is broken", []any{linked(toPeer), deadLettered}, []string{"I9"}},
		{"both nodes are broken", []any{linked(toPeer), breaks("work-2"), deadLettered}, nil},
		{"the sound node is out of reach", []any{linked(toPeer), Event{Kind: EventLinkClose, Node: tapNode, Life: toPeer}, deadLettered}, nil},
		{"a poison record is dropped", []any{read(1), handled(1, 1), acked(1), after}, []string{"I1"}},
		{"a letter by no way of the graph", []any{read(1), Event{Kind: EventLetter, Record: 1, Leaf: 7}}, []string{"I2"}},
		{"a sound record is a letter", []any{read(0), handled(0, 1), handled(0, 2), handled(0, 3), letter(0, 3), acked(0)}, []string{"I9"}},
		{"and was held up", []any{read(0), handled(0, 3), timedOut(0), timedOut(0), timedOut(0), letter(0, 3), acked(0)}, nil},
		{"and was held up twice", []any{read(0), handled(0, 3), timedOut(0), timedOut(0), letter(0, 3), acked(0)}, []string{"I9"}},
		{"and four links ended that had it", []any{read(0), linkLost(toWork), linkLost(toWork), linkLost(toWork), linkLost(toWork), letter(0, 4), acked(0)}, nil},
		{"and three links ended that had it", []any{read(0), linkLost(toWork), linkLost(toWork), linkLost(toWork), letter(0, 4), acked(0)}, []string{"I9"}},
		{"and four other links ended", []any{read(0), linkLost(toSink), linkLost(toSink), linkLost(toSink), linkLost(toSink), letter(0, 4), acked(0)}, []string{"I9"}},
		{"it failed twice, and was held up", []any{read(5), handled(5, 1), handled(5, 2), handled(5, 3), timedOut(5), letter(5, 3), acked(5)}, nil},
		{"a fourth attempt", []any{read(3), handled(3, 4), letter(3, 4), acked(3)}, []string{"I9"}},
		{"a killer ends five nodes", []any{read(3), crashed(3), crashed(3), crashed(3), crashed(3), crashed(3), letter(3, 4), acked(3)}, nil},
		{"a killer ends six nodes", []any{read(3), crashed(3), crashed(3), crashed(3), crashed(3), crashed(3), crashed(3), letter(3, 4), acked(3)}, []string{"F24"}},
		{"six crashes, one by a queued copy", crashesOfNewReader([]any{accepted, read(3)}, 6), nil},
		{"seven crashes, one by a queued copy", crashesOfNewReader([]any{accepted, read(3)}, 7), []string{"F24"}},
		{"six crashes, and the earlier reader had no link", crashesOfNewReader([]any{read(3)}, 6), []string{"F24"}},
		{"six crashes, and the earlier reader had no copy", crashesOfNewReader([]any{accepted}, 6), []string{"F24"}},
		{"six crashes, one after an ejection", crashesAfter(ejected, 5), nil},
		{"seven crashes, one after an ejection", crashesAfter(ejected, 6), []string{"F24"}},
		{"six crashes, one after another kind of close", crashesAfter(closed, 5), []string{"F24"}},
		{"six crashes, one after an ejection by another sender",
			crashesAfter(Event{Kind: EventLinkClose, Node: "source-2", Life: fromOther, N: 1}, 5), []string{"F24"}},
		{"a killer ends six nodes, another tap reads on", []any{
			read(3), crashed(3), crashed(3), crashed(3), Event{Kind: EventOpened, Node: tapNode, Text: testPartition, N: 2}, read(3), crashed(3), crashed(3), crashed(3), letter(3, 4), acked(3),
		}, nil},
		{"a killer ends six nodes, one by the reader before", []any{
			read(3), handled(3, 1), Event{Kind: EventOpened, Node: tapNode, Text: testPartition, N: 2}, read(3), crashed(3), handled(3, 1), crashed(3), crashed(3), crashed(3), crashed(3), crashed(3), letter(3, 4), acked(3),
		}, nil},
		{"a killer ends six nodes, while one is busy", []any{
			read(3), Event{Kind: EventFaultBegin, Node: workNode, Text: "busy work for 9s"}, crashed(3), crashed(3), crashed(3), crashed(3), crashed(3), crashed(3),
			Event{Kind: EventFaultEnd, Node: workNode, Text: "busy work for 9s"}, letter(3, 4), acked(3),
		}, []string{"F24"}},
		{"a killer ends six nodes after one was busy", []any{
			read(3), Event{Kind: EventFaultBegin, Node: workNode, Text: "busy work for 9s"}, Event{Kind: EventFaultEnd, Node: workNode, Text: "busy work for 9s"},
			crashed(3), crashed(3), crashed(3), crashed(3), crashed(3), crashed(3), letter(3, 4), acked(3),
		}, []string{"F24"}},
		{"a killer ends six nodes, another one dies", []any{
			read(3), crashed(3), crashed(3), crashed(3), Event{Kind: EventKilled, Node: sinkNode}, Event{Kind: EventStarted, Node: sinkNode},
			crashed(3), crashed(3), crashed(3), letter(3, 4), acked(3),
		}, nil},

		{"kept once", []any{read(0), written(0, fullPath), acked(0), stored(sinkNode, 0, fullPath), over}, nil},
		{"kept twice", []any{read(0), written(0, fullPath), acked(0), stored(sinkNode, 0, fullPath), stored(sinkNode, 0, fullPath), over}, []string{"I2"}},
		{"kept in two files", []any{read(0), written(0, fullPath), acked(0), stored(sinkNode, 0, fullPath), stored("sink-2", 0, fullPath), over}, nil},
		{"kept twice, read in two generations", []any{
			read(0), Event{Kind: EventSource, Node: tapNode, Record: 77, N: 6, Text: testPartition}, read(0), written(0, fullPath), acked(0),
			stored(sinkNode, 0, fullPath), stored(sinkNode, 0, fullPath), over,
		}, nil},
		{"kept twice, of what is not the same each time", []any{
			read(4), written(4, fullPath), written(4, "source>work+>sink"), acked(4),
			stored(sinkNode, 4, fullPath), stored(sinkNode, 4, fullPath), stored(sinkNode, 4, "source>work+>sink"), over,
		}, nil},
		{"one of two is missing", []any{read(4), written(4, fullPath), acked(4)}, []string{"I1"}},
		{"acked and not kept", []any{read(0), read(1), written(0, fullPath), written(1, fullPath), acked(0), acked(1), stored(sinkNode, 1, fullPath), over}, []string{"I1"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := new(historyBuilder)
			s.newLink(1)
			s.h.LifeID(Life{topology.Link{Edge: topology.Edge{From: "source", To: "work"}, From: tapNode, To: workNode}, 1, 1})
			s.h.LifeID(peer)
			s.h.LifeID(otherSender)
			s.h.LifeID(reopened)
			s.add(time.Second, startupEvents(), test.steps)
			var got []string
			for _, v := range Check(&s.h, expectedWithFates()) {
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

// timedOut returns the script steps for an attempt at record n that is canceled.
func timedOut(n uint64) []any {
	return []any{Event{Kind: EventLate, Node: workNode, Record: n, Text: "work"}, time.Millisecond}
}

// deadLetterID returns the ID of the dead letter of a record that came by path.
func deadLetterID(path string) uint64 { return draw.Hash("dead " + path) }
