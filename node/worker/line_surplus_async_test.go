package worker

import (
	"testing"
	"time"
)

func TestWaitForLateLine(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct {
		n                    uint64
		usual, latency, wait time.Duration
		isShiftCheck         bool
	}{
		"a usual response":  {3, 100 * ms, 80 * ms, 0, false},
		"an early response": {3, 100 * ms, 10 * ms, 140 * ms, false},
		"a new process":     {1, 100 * ms, time.Second, 300 * ms, false},
		"a periodic check":  {64, 100 * ms, 100 * ms, 300 * ms, true},
		"a quick program":   {64, ms / 2, 0, 0, false},
	} {
		var timing responseTiming
		timing.observe(1, time.Minute)
		timing.observe(2, tc.usual)
		if wait, isShiftCheck := timing.observe(tc.n, tc.latency); wait != tc.wait || isShiftCheck != tc.isShiftCheck {
			t.Errorf("%s: got %v and %v", name, wait, isShiftCheck)
		}
	}
}
