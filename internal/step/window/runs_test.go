package window

import (
	"testing"
	"time"

	"weir/internal/step/aggregate"
)

// Behind until: end, neither the end of a run nor the wall clock closes a window. Only a partition that lags for a whole run is idle.
func TestSeveralRuns(t *testing.T) {
	r := newRig(t, aggregate.Window{Size: time.Minute, Idle: time.Minute}, []Kind{KindStream, KindStream})
	r.in.Suspends = true
	nextRun := func() {
		r.event.Ended = false
		r.restart()
	}
	r.at(from(0), 1, 2, 61)
	r.at(from(1), 3, 62)
	r.end()
	r.wait(2 * time.Minute)
	r.expect("0:3")

	nextRun()
	r.at(from(0), 121)
	r.end()
	r.expect("")

	nextRun()
	r.at(from(0), 130)
	r.end()
	r.expect("60:2")
}
