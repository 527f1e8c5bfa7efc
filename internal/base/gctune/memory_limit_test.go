package gctune

import (
	"math"
	"runtime/debug"
	"testing"
)

func TestStayBelowYieldsToOtherLimits(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for _, c := range []struct {
		env          string
		before, want int64
	}{{"", math.MaxInt64, 85e8}, {"off", math.MaxInt64, math.MaxInt64}, {"", 2e10, 2e10}} {
		t.Setenv("GOMEMLIMIT", c.env)
		debug.SetMemoryLimit(c.before)
		StayBelow(1e10)
		if got := debug.SetMemoryLimit(-1); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
