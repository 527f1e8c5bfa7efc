package check

import (
	"slices"
	"testing"
	"time"
)

func TestReplayDeliversEachDeadLetterOnce(t *testing.T) {
	const letter, otherLetter = 7, 8
	event := func(kind EventKind, n, m uint64) Event {
		return Event{Kind: kind, Node: workNode, Record: 1, Leaf: deadLetterID("source>work"), Text: "work", N: n, M: m}
	}
	kept, otherKept := event(EventKept, letter, 0), event(EventKept, otherLetter, 0)
	failedAgain := event(EventKept, otherLetter, letter)
	first, second := event(EventReplayed, letter, 1), event(EventReplayed, letter, 2)
	otherDelivered := event(EventReplayed, otherLetter, 3)
	copyKept, otherRecord := kept, first
	copyKept.Node = tapNode
	otherRecord.Record = 0
	// The stores are scanned just before a call, and again once it has started.
	requested := func(call uint64, scan ...any) []any {
		return []any{time.Second, scan, Event{Kind: EventReplayAsked, Node: workNode, N: call}, scan, time.Second}
	}
	complete := func(call uint64) Event { return Event{Kind: EventReplayEnded, Node: workNode, N: call} }
	interrupted := func(call uint64) Event { return Event{Kind: EventReplayEnded, Node: workNode, N: call, Text: "left"} }
	fault := []any{Event{Kind: EventFaultBegin}, Event{Kind: EventFaultEnd}}
	for _, test := range []struct {
		name     string
		steps    []any
		violated bool
	}{
		{"once", []any{requested(1, kept), first, complete(1)}, false},
		{"twice", []any{requested(1, kept), first, second}, true},
		{"twice under one record ID", []any{requested(1, kept), first, first, complete(1)}, false},
		{"twice, from two copies", []any{requested(1, kept, copyKept), first, second}, true},
		{"as another record", []any{requested(1, kept), otherRecord}, true},
		{"without a dead letter", []any{requested(1), first}, true},
		{"without a call", []any{kept, first}, true},

		{"once, stored during the call", []any{requested(1), kept, first, complete(1)}, false},
		{"twice, stored during the call", []any{requested(1), kept, first, kept, second}, true},
		{"never, stored during the call", []any{requested(1), kept, complete(1)}, false},

		{"never", []any{requested(1, kept), complete(1)}, true},
		{"never, in an interrupted call", []any{requested(1, kept), interrupted(1)}, false},
		{"never, during a fault", []any{requested(1, kept), fault, complete(1)}, false},
		{"never, since it fails again before any handler", []any{requested(1, kept), failedAgain, complete(1)}, false},

		{"again after an interrupted call", []any{requested(1, kept), first, interrupted(1), requested(2, kept), second, complete(2)}, false},
		{"again, though no node has it any more", []any{requested(1, kept), first, interrupted(1), requested(2), second}, true},
		{"again after a complete call", []any{requested(1, kept), first, complete(1), requested(2, kept), second}, true},
		{"only after its call was interrupted", []any{requested(1, kept), interrupted(1), first}, false},

		{"both dead letters of a record", []any{requested(1, kept, otherKept), first, otherDelivered, complete(1)}, false},
		{"one of two dead letters of a record", []any{requested(1, kept, otherKept), first, complete(1)}, true},
		{"one of two dead letters of a record twice", []any{requested(1, kept, otherKept), first, second}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := new(historyBuilder)
			s.add(time.Second, startupEvents(), time.Minute, read(0), read(1), test.steps)
			got := slices.ContainsFunc(Check(&s.h, expectedWithFates()), func(v Violation) bool { return v.Rule == "I23" || v.Rule == "I35" })
			if got != test.violated {
				t.Errorf("I23 or I35 is violated: %t, want %t", got, test.violated)
			}
		})
	}
}

// A dead letter accounts for an acked record only if a node still stores it after the run.
func TestOnlyFinalDeadLettersAccountForRecords(t *testing.T) {
	letter := Event{Kind: EventLetter, Node: workNode, Record: 1, Leaf: deadLetterID("source>work"), Text: "work"}
	kept, over := letter, Event{Kind: EventOver, N: 1}
	kept.Kind = EventKept
	stored := Event{Kind: EventStored, Node: sinkNode, Record: 0, Leaf: written(0, fullPath).Leaf}
	for _, test := range []struct {
		name  string
		steps []any
		lost  uint64
	}{
		{"kept after the run", []any{over, kept}, 0},
		{"kept only during the run", []any{kept, over}, 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := new(historyBuilder).add(startupEvents(), deliverRange(0, 1), read(1), letter, acked(1), stored, test.steps)
			x := expectedWithFates()
			violated := slices.ContainsFunc(Check(&s.h, x), func(v Violation) bool { return v.Rule == "I1" })
			if lost := Count(&s.h, x.Outcomes).Lost; lost != test.lost || violated != (test.lost > 0) {
				t.Errorf("%d records are lost and I1 is violated: %t, want %d lost", lost, violated, test.lost)
			}
		})
	}
}
