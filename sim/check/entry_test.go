package check

import (
	"slices"
	"testing"
	"time"
)

func TestEachKindHasAName(t *testing.T) {
	for kind, verb := range verbsOf {
		if kindNames[kind] == "" {
			t.Errorf("the kind %q has no name", verb)
		}
	}
}

// A path has only its own record and nodes, and continues after the violation.
func TestPath(t *testing.T) {
	s := new(script).add(begins(), read(0), through(1, 3), Event{Kind: EventKilled, Node: workNode}, Event{Kind: EventFrozen, Node: tapNode},
		acked(0), time.Second, sunk(0, wholePath), Event{Kind: EventKilled, Node: tapNode})
	var got []string
	for _, e := range s.h.Path(&Check(&s.h, expected())[0]) {
		got = append(got, e.Kind+" "+e.Record)
	}
	if want := []string{"read 0:0", "frozen ", "acked 0:0", "sunk 0:0"}; !slices.Equal(got, want) {
		t.Errorf("the path is %q, want %q", got, want)
	}
}

// A rule that had no occasion counts nothing: here no role keeps order, and there are no links.
func TestProperties(t *testing.T) {
	s := new(script).add(begins(), through(0, 5), read(5), acked(5))
	_, all := Verify(&s.h, expected())
	checks := map[string]uint64{"I1": 6, "I2": 5, "I9": 5, "I13": 6, "I17": 5, "I22": 1}
	violations := map[string]int{"I1": 1}
	for _, p := range all {
		if p.Checks != checks[p.Rule] || p.Violations != violations[p.Rule] {
			t.Errorf("%+v, want %d checks and %d violations", p, checks[p.Rule], violations[p.Rule])
		}
		delete(checks, p.Rule)
	}
	if len(checks) > 0 {
		t.Errorf("missing: %v", checks)
	}
}
