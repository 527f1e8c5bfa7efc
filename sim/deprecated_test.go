package sim

import (
	"testing"

	"weir/sim/check"
)

// A history that is built with the deprecated names gives the same results as in package check.
func TestDeprecatedHistory(t *testing.T) {
	h := NewHistory()
	h.Add(Event{Kind: EventElected, Node: "a", N: 1})
	h.Add(Event{Kind: EventElected, Node: "b", N: 1})
	if n := h.Len(); n != 2 {
		t.Errorf("the history has %d events, want 2", n)
	}
	if got, want := Check(h, Expect{}), check.Check(h, Expect{}); len(got) == 0 || len(got) != len(want) {
		t.Errorf("two leaders in one term: %v, want %v", got, want)
	}
	if got, want := Unreached(), check.Unreached(); len(got) == 0 || len(got) != len(want) {
		t.Errorf("unreached are %q, want %q", got, want)
	}
}
