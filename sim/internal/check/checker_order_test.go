package check

import (
	"testing"
	"time"

	"weir/internal/base/draw"
)

// The records of a key must arrive in order. Those that a live tap read before its last start may arrive late.
func TestKeyOrderViolations(t *testing.T) {
	const keys = 400
	opened := Event{Kind: EventOpened, Node: tapNode, Text: testPartition, Record: keys, N: 2}
	letter := Event{Kind: EventLetter, Node: workNode, Text: "work"}
	again := []any{written(keys, fullPath), Event{Kind: EventHandled, Node: workNode, Text: "work"}, written(0, fullPath)}
	for _, test := range []struct {
		name  string
		live  bool
		steps []any
		want  bool
	}{
		{"out of order", true, []any{written(keys, fullPath), written(0, fullPath)}, true},
		{"read before the last start", true, []any{opened, written(keys, fullPath), written(0, fullPath)}, false},
		{"read since the last start", true, []any{opened, written(2*keys, fullPath), written(keys, fullPath)}, true},
		{"a node forgets its dead letter", false, []any{letter, again}, true},
		{"it has restarted since", false, []any{letter, time.Second, Event{Kind: EventStarted, Node: workNode}, again}, true},
		{"a tap that reads on", false, []any{opened, written(keys, fullPath), written(0, fullPath)}, true},
	} {
		s := new(historyBuilder)
		s.add(startupEvents(), test.steps)
		x := expected()
		x.Live = map[string]bool{TapOf(testPartition): test.live}
		run := newCheckedRun(&s.h, x)
		c := newOrderChecker(run)
		for _, e := range s.h.All {
			c.observe(e)
		}
		if got := len(run.violations) > 0; got != test.want {
			t.Errorf("%s: violated is %v", test.name, got)
		}
	}
}

// An ordered sink must get all records in the order in which they were read, and the outputs of a record by rank.
func TestOrderedRoleViolations(t *testing.T) {
	const first, last = "source>a>sink", "source>b>sink"
	writtenInGen := func(n uint64, path string) Event {
		e := written(n, path)
		e.M = 5
		return e
	}
	newer := writtenInGen(1, first)
	newer.M++
	for _, test := range []struct {
		name  string
		steps []any
		want  bool
	}{
		{"in order", []any{writtenInGen(0, first), writtenInGen(0, last), writtenInGen(2, first), writtenInGen(2, last)}, false},
		{"an earlier record comes later", []any{writtenInGen(2, first), writtenInGen(1, last)}, true},
		{"an earlier output comes later", []any{writtenInGen(2, last), writtenInGen(2, first)}, true},
		{"an earlier record comes again", []any{writtenInGen(1, first), writtenInGen(2, first), writtenInGen(1, first)}, false},
		{"a record comes late that was a dead letter", []any{Event{Kind: EventLetter, Record: 1}, writtenInGen(2, first), writtenInGen(1, first)}, false},
		{"a record comes late beside a dead letter", []any{Event{Kind: EventLetter, Record: 0}, writtenInGen(2, first), writtenInGen(1, first)}, true},
		{"an earlier record of a later generation", []any{writtenInGen(2, first), newer}, false},
		{"out of order, of an input that was replaced", []any{writtenInGen(2, first), Event{Kind: EventSource, Node: tapNode, Record: 77, N: 6, Text: testPartition}, writtenInGen(1, first)}, true},
	} {
		s := new(historyBuilder)
		s.add(startupEvents(), test.steps)
		x := expected()
		x.Ordered = map[string]map[uint64]int{"sink": {draw.Hash(first): 0, draw.Hash(last): 1}}
		run := newCheckedRun(&s.h, x)
		c := newOrderChecker(run)
		for _, e := range s.h.All {
			c.observe(e)
		}
		if got := len(run.violations) > 0; got != test.want {
			t.Errorf("%s: violated is %v", test.name, got)
		}
	}
}
