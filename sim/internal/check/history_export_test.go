package check

import (
	"slices"
	"testing"
	"time"
)

func TestEachKindHasAName(t *testing.T) {
	for kind, format := range eventFormats {
		if kindNames[kind] == "" {
			t.Errorf("the kind %q has no name", format)
		}
	}
}

// A record's path has only the events of that record and of its nodes, and continues after the violation.
func TestPathTracesOneRecord(t *testing.T) {
	s := new(historyBuilder).add(startupEvents(), read(0), deliverRange(1, 3), Event{Kind: EventKilled, Node: workNode}, Event{Kind: EventFrozen, Node: tapNode},
		acked(0), time.Second, written(0, fullPath), Event{Kind: EventKilled, Node: tapNode})
	var got []string
	for _, e := range s.h.Path(&Check(&s.h, expected())[0]) {
		got = append(got, e.Kind+" "+e.Record)
	}
	if want := []string{"read 0:0", "frozen ", "acked 0:0", "sunk 0:0"}; !slices.Equal(got, want) {
		t.Errorf("the path is %q, want %q", got, want)
	}
}

// A property that does not apply counts no checks. In this history no role is ordered, and there are no links.
func TestPropertiesCountOnlyApplicableChecks(t *testing.T) {
	s := new(historyBuilder).add(startupEvents(), deliverRange(0, 5), read(5), acked(5))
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
