package check

import (
	"slices"
	"testing"
	"time"
)

func TestReplayDeliversEachLetterOnce(t *testing.T) {
	const letter, otherLetter = 7, 8
	about := func(kind EventKind, n, m uint64) Event {
		return Event{Kind: kind, Node: workNode, Record: 1, Leaf: letterBy("source>work"), Text: "work", N: n, M: m}
	}
	kept, otherKept := about(EventKept, letter, 0), about(EventKept, otherLetter, 0)
	failedAgain := about(EventKept, otherLetter, letter)
	first, second := about(EventReplayed, letter, 1), about(EventReplayed, letter, 2)
	otherDelivered := about(EventReplayed, otherLetter, 3)
	copyKept, otherRecord := kept, first
	copyKept.Node = tapNode
	otherRecord.Record = 0
	// The stores are scanned just before a call, and again when it has begun.
	asked := func(call uint64, scan ...any) []any {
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
		{"once", []any{asked(1, kept), first, complete(1)}, false},
		{"twice", []any{asked(1, kept), first, second}, true},
		{"twice under one record ID", []any{asked(1, kept), first, first, complete(1)}, false},
		{"twice, from two copies", []any{asked(1, kept, copyKept), first, second}, true},
		{"as another record", []any{asked(1, kept), otherRecord}, true},
		{"without a dead letter", []any{asked(1), first}, true},
		{"without a call", []any{kept, first}, true},

		{"once, stored during the call", []any{asked(1), kept, first, complete(1)}, false},
		{"twice, stored during the call", []any{asked(1), kept, first, kept, second}, true},
		{"never, stored during the call", []any{asked(1), kept, complete(1)}, false},

		{"never", []any{asked(1, kept), complete(1)}, true},
		{"never, in an interrupted call", []any{asked(1, kept), interrupted(1)}, false},
		{"never, during a fault", []any{asked(1, kept), fault, complete(1)}, false},
		{"never, since it fails again before any handler", []any{asked(1, kept), failedAgain, complete(1)}, false},

		{"again after an interrupted call", []any{asked(1, kept), first, interrupted(1), asked(2, kept), second, complete(2)}, false},
		{"again, though no node has it any more", []any{asked(1, kept), first, interrupted(1), asked(2), second}, true},
		{"again after a complete call", []any{asked(1, kept), first, complete(1), asked(2, kept), second}, true},
		{"only after its call was interrupted", []any{asked(1, kept), interrupted(1), first}, false},

		{"both dead letters of a record", []any{asked(1, kept, otherKept), first, otherDelivered, complete(1)}, false},
		{"one of two dead letters of a record", []any{asked(1, kept, otherKept), first, complete(1)}, true},
		{"one of two dead letters of a record twice", []any{asked(1, kept, otherKept), first, second}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := new(script)
			s.add(time.Second, begins(), time.Minute, read(0), read(1), test.steps)
			got := slices.ContainsFunc(Check(&s.h, expectedWithFates()), func(v Violation) bool { return v.Rule == "I23" })
			if got != test.violated {
				t.Errorf("I23 is violated: %t, want %t", got, test.violated)
			}
		})
	}
}

// A dead letter accounts for an acked record only if a node still keeps it after the run.
func TestOnlyFinalLettersAccountForRecords(t *testing.T) {
	letter := Event{Kind: EventLetter, Node: workNode, Record: 1, Leaf: letterBy("source>work"), Text: "work"}
	kept, over := letter, Event{Kind: EventOver, N: 1}
	kept.Kind = EventKept
	stored := Event{Kind: EventStored, Node: sinkNode, Record: 0, Leaf: sunk(0, wholePath).Leaf}
	for _, test := range []struct {
		name  string
		steps []any
		lost  uint64
	}{
		{"kept after the run", []any{over, kept}, 0},
		{"kept only during the run", []any{kept, over}, 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := new(script).add(begins(), through(0, 1), read(1), letter, acked(1), stored, test.steps)
			x := expectedWithFates()
			violated := slices.ContainsFunc(Check(&s.h, x), func(v Violation) bool { return v.Rule == "I1" })
			if lost := Count(&s.h, x.Outcomes).Lost; lost != test.lost || violated != (test.lost > 0) {
				t.Errorf("%d records are lost and I1 is violated: %t, want %d lost", lost, violated, test.lost)
			}
		})
	}
}
