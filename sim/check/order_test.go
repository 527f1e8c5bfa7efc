package check

import (
	"testing"
	"time"

	"weir/sim/draw"
)

// The records of a key come in their order. Those that a live tap read before its last start may come late.
func TestOrder(t *testing.T) {
	const keys = 400
	opened := Event{Kind: EventOpened, Node: tapNode, Text: part, Record: keys, N: 2}
	letter := Event{Kind: EventLetter, Node: workNode, Text: "work"}
	again := []any{sunk(keys, wholePath), Event{Kind: EventHandled, Node: workNode, Text: "work"}, sunk(0, wholePath)}
	for _, test := range []struct {
		what  string
		live  bool
		steps []any
		want  bool
	}{
		{"out of order", true, []any{sunk(keys, wholePath), sunk(0, wholePath)}, true},
		{"read before the last start", true, []any{opened, sunk(keys, wholePath), sunk(0, wholePath)}, false},
		{"read since the last start", true, []any{opened, sunk(2*keys, wholePath), sunk(keys, wholePath)}, true},
		{"a node forgets its dead letter", false, []any{letter, again}, true},
		{"it has restarted since", false, []any{letter, time.Second, Event{Kind: EventStarted, Node: workNode}, again}, true},
		{"a tap that reads on", false, []any{opened, sunk(keys, wholePath), sunk(0, wholePath)}, true},
	} {
		s := new(script)
		s.add(begins(), test.steps)
		x := expected()
		x.Live = map[string]bool{TapOf(part): test.live}
		c := newCheck(&s.h, x)
		rules := newOrderRules(c)
		for _, e := range s.h.All {
			rules.see(e)
		}
		if got := len(c.found) > 0; got != test.want {
			t.Errorf("%s: violated is %v", test.what, got)
		}
	}
}

// A sink that keeps order gets all records in the order in which they were read, and the outputs of a record in theirs.
func TestOrderOfTap(t *testing.T) {
	const first, last = "source>a>sink", "source>b>sink"
	sunk := func(n uint64, path string) Event {
		e := sunk(n, path)
		e.M = 5
		return e
	}
	newer := sunk(1, first)
	newer.M++
	for _, test := range []struct {
		what  string
		steps []any
		want  bool
	}{
		{"in order", []any{sunk(0, first), sunk(0, last), sunk(2, first), sunk(2, last)}, false},
		{"an earlier record comes later", []any{sunk(2, first), sunk(1, last)}, true},
		{"an earlier output comes later", []any{sunk(2, last), sunk(2, first)}, true},
		{"an earlier record comes again", []any{sunk(1, first), sunk(2, first), sunk(1, first)}, false},
		{"a record comes late that was a dead letter", []any{Event{Kind: EventLetter, Record: 1}, sunk(2, first), sunk(1, first)}, false},
		{"a record comes late beside a dead letter", []any{Event{Kind: EventLetter, Record: 0}, sunk(2, first), sunk(1, first)}, true},
		{"an earlier record of a later generation", []any{sunk(2, first), newer}, false},
		{"out of order, of an input that was replaced", []any{sunk(2, first), Event{Kind: EventSource, Node: tapNode, Record: 77, N: 6, Text: part}, sunk(1, first)}, true},
	} {
		s := new(script)
		s.add(begins(), test.steps)
		x := expected()
		x.Ordered = map[string]map[uint64]int{"sink": {draw.Hash(first): 0, draw.Hash(last): 1}}
		c := newCheck(&s.h, x)
		rules := newOrderRules(c)
		for _, e := range s.h.All {
			rules.see(e)
		}
		if got := len(c.found) > 0; got != test.want {
			t.Errorf("%s: violated is %v", test.what, got)
		}
	}
}
