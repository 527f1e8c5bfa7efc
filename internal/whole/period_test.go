package whole

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A daily period ends at midnight in the configured time zone, and the next one ends early when Cut is called.
func TestPeriodEndsAtZoneMidnightOrOnCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startTestRole(t, Config{Node: "n", Run: countLines, Every: 24 * time.Hour, Zone: time.FixedZone("", -5*3600)}, true)
		startedAt := time.Now()
		h.write("a")
		first, pos := h.read(nil, 1)
		h.write("b", "b")
		h.tap.Cut()
		second, _ := h.read(pos, 1)
		if got := slices.Concat(first, second); !slices.Equal(got, []string{"a 1", "b 2"}) || time.Since(startedAt) != 5*time.Hour {
			t.Errorf("%q after %v", got, time.Since(startedAt))
		}
	})
}
