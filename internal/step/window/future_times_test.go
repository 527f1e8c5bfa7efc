package window

import (
	"fmt"
	"testing"
	"time"

	"weir/internal/step/aggregate"
)

// noon is the wall-clock time of newLiveHarness, in Unix seconds.
const noon = 1772366400

// newLiveHarness returns a harness whose wall clock shows a realistic time, so that future times are detected.
func newLiveHarness(t *testing.T, w aggregate.Window, kinds []Kind) *testHarness {
	r := newTestHarness(t, w, kinds)
	r.event.Now = time.Unix(noon, 0)
	r.restart()
	return r
}

// addAroundNoon adds lines whose times are the given numbers of seconds from noon, and restarts after each.
func (r *testHarness) addAroundNoon(source int, offsets ...int64) {
	for _, offset := range offsets {
		r.addAt(recordFrom(source), noon+offset)
		r.restart()
	}
}

func noonRow(offset int64, lines int) string { return fmt.Sprint(noon+offset, ":", lines) }

func TestOneFastClockDoesNotAdvanceWatermark(t *testing.T) {
	for _, offsets := range [][]int64{
		{-600, -590, 7200, -580, -540},
		{7200, 7201, -600, -590, -580, -540},
		{-600, 300, 301, 302, 303, -590, 304, -580, -540},
		{-600, -590, 9000 * day, 9000*day + 1, -580, -540},
	} {
		r := newLiveHarness(t, minuteWindows, oneStream)
		r.addAroundNoon(0, offsets...)
		r.expect(noonRow(-600, 3))
	}
}

func TestFutureTimesAreAcceptedIfAllLinesAgree(t *testing.T) {
	r := newLiveHarness(t, minuteWindows, oneStream)
	r.addAroundNoon(0, 7200, 7210, 7220, 7230, 14400, 7240, 7260)
	r.expect(noonRow(7200, 5))
}

func TestFastClockWithOwnPartitionDoesNotAdvanceWatermark(t *testing.T) {
	r := newLiveHarness(t, aggregate.Window{Size: time.Minute, Idle: 2 * time.Second}, twoStreams)
	r.addAroundNoon(0, -600, -590, -540)
	r.addAroundNoon(1, 7200, 7201, 7202, 7203)
	r.expect(noonRow(-600, 2))
	for range 3 {
		r.wait(time.Second)
		r.addAt(recordFrom(1), noon+7204)
	}
	r.expect(noonRow(-540, 1))
	r.wait(3 * time.Second)
	r.addAroundNoon(0, -480, -420)
	r.expect(noonRow(-480, 1))
}

func TestFutureWindowClosesWhenWallClockReachesIt(t *testing.T) {
	r := newLiveHarness(t, aggregate.Window{Size: 10 * time.Second, Idle: time.Second}, oneStream)
	r.addAroundNoon(0, -2, -1, 15, 9000*day)
	r.wait(19 * time.Second)
	r.expect(noonRow(-10, 2))
	r.wait(time.Second)
	r.expect(noonRow(10, 1))
}

func TestLoadsStateWithoutSkewFilters(t *testing.T) {
	r := newLiveHarness(t, aggregate.Window{Size: time.Minute, Idle: time.Second}, oneStream)
	r.addAroundNoon(0, -600, -590)
	key := originID{}.key()
	value, _, err := r.Get(key)
	r.check(err)
	r.Set(key, value[:len(value)-2]) // the format of release 0.4.0
	r.Delete([]byte{prefixSkewFilter})
	r.commit(nil)
	r.restart()
	r.wait(time.Second)
	r.expect(noonRow(-600, 2))
}

func TestMonthWindowsCloseOnUnboundedInput(t *testing.T) {
	r := newTestHarness(t, aggregate.Window{Months: 1}, oneStream)
	r.addAt(recordFrom(0), 0, 30*day, 31*day, 59*day-1, 30*day, 59*day)
	r.expect(fmt.Sprint("0:2 ", 31*day, ":2 late:", 30*day))
}
