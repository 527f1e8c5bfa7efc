package window

import (
	"testing"
	"time"

	"weir/internal/step/aggregate"
)

// Downstream of a tap with "until: end", neither the end of a run nor the wall clock closes a window. A partition
// becomes idle only if it lags for an entire run.
func TestWindowsStayOpenAcrossRuns(t *testing.T) {
	r := newTestHarness(t, aggregate.Window{Size: time.Minute, Idle: time.Minute}, []Kind{KindStream, KindStream})
	r.in.Suspends = true
	nextRun := func() {
		r.event.Ended = false
		r.restart()
	}
	r.addAt(recordFrom(0), 1, 2, 61)
	r.addAt(recordFrom(1), 3, 62)
	r.endInput()
	r.wait(2 * time.Minute)
	r.expect("0:3")

	nextRun()
	r.addAt(recordFrom(0), 121)
	r.endInput()
	r.expect("")

	nextRun()
	r.addAt(recordFrom(0), 130)
	r.endInput()
	r.expect("60:2")
}
