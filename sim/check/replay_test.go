package check

import (
	"slices"
	"testing"
	"time"
)

func TestReplayBringsEachLetterOnce(t *testing.T) {
	about := func(kind EventKind, id uint64) []any {
		return []any{Event{Kind: kind, Node: workNode, Record: 1, Leaf: letterBy("source>work"), Text: "work", N: 1, M: id}, time.Millisecond}
	}
	givenUp, letter, first, second := about(EventGivenUp, 7), about(EventLetter, 7), about(EventReplayed, 8), about(EventReplayed, 9)
	asked := []any{Event{Kind: EventReplayAsked, Node: workNode, N: 1}, time.Millisecond}
	ended := Event{Kind: EventReplayEnded, Node: workNode, N: 1}
	for _, test := range []struct {
		name     string
		steps    []any
		violated bool
	}{
		{"once", []any{givenUp, letter, asked, first, ended}, false},
		{"twice", []any{givenUp, letter, asked, first, second}, true},
		{"twice, of a letter that is made during the replay", []any{asked, givenUp, letter, first, second}, true},
		{"never", []any{givenUp, letter, asked, ended}, true},
		{"without a letter", []any{asked, first}, true},
		{"once, of an unconfirmed letter", []any{givenUp, asked, first, ended}, false},
		{"twice, of an unconfirmed letter", []any{givenUp, asked, first, second}, true},
		{"never, of an unconfirmed letter", []any{givenUp, asked, ended}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := new(script)
			s.add(time.Second, begins(), time.Minute, read(1), test.steps)
			got := slices.ContainsFunc(Check(&s.h, expectedWithFates()), func(v Violation) bool { return v.Rule == "I23" })
			if got != test.violated {
				t.Errorf("I23 is violated: %t, want %t", got, test.violated)
			}
		})
	}
}
