package check

import (
	"slices"
	"testing"
	"time"
)

func TestThroughputCountsOnlyTimelyAcks(t *testing.T) {
	const from, to = 10 * time.Second, 20 * time.Second
	for name, test := range map[string]struct {
		steps []any
		holds bool
	}{
		"enough records":      {[]any{from, deliverRange(0, 3)}, true},
		"too few":             {[]any{from, deliverRange(0, 2)}, false},
		"some come twice":     {[]any{from, deliverRange(0, 2), deliverRange(0, 2)}, false},
		"one is read earlier": {[]any{deliverRange(0, 1), from, deliverRange(1, 3)}, false},
		"one is read later":   {[]any{from, deliverRange(0, 2), to - from, deliverRange(2, 3)}, false},
		"one is acked late":   {[]any{from, read(0), 2 * time.Second, deliverRange(0, 3)}, false},
	} {
		x := expected()
		x.Flows = []Flow{{From: from, To: to, Within: time.Second, Records: 3}}
		found := Check(&new(historyBuilder).add(startupEvents(), test.steps).h, x)
		if slices.ContainsFunc(found, func(v Violation) bool { return v.Rule == "I25" }) == test.holds {
			t.Errorf("%s: %v", name, found)
		}
	}
}
