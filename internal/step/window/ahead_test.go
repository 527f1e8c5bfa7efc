package window

import (
	"fmt"
	"testing"
	"time"

	"weir/internal/step/aggregate"
)

// noon is the present of liveRig, in seconds.
const noon = 1772366400

// liveRig is a rig whose wall clock is set.
func liveRig(t *testing.T, w aggregate.Window, kinds []Kind) *rig {
	r := newRig(t, w, kinds)
	r.event.Now = time.Unix(noon, 0)
	r.restart()
	return r
}

// around adds lines whose times are so many seconds from noon, and restarts after each.
func (r *rig) around(source int, offsets ...int64) {
	for _, offset := range offsets {
		r.at(from(source), noon+offset)
		r.restart()
	}
}

func row(offset int64, lines int) string { return fmt.Sprint(noon+offset, ":", lines) }

func TestOneWrongDevice(t *testing.T) {
	for _, offsets := range [][]int64{
		{-600, -590, 7200, -580, -540},
		{7200, 7201, -600, -590, -580, -540},
		{-600, 300, 301, 302, 303, -590, 304, -580, -540},
		{-600, -590, 9000 * day, 9000*day + 1, -580, -540},
	} {
		r := liveRig(t, minutes, one)
		r.around(0, offsets...)
		r.expect(row(-600, 3))
	}
}

func TestAllDevicesAreAhead(t *testing.T) {
	r := liveRig(t, minutes, one)
	r.around(0, 7200, 7210, 7220, 7230, 14400, 7240, 7260)
	r.expect(row(7200, 5))
}

func TestWrongDeviceWithItsOwnPartition(t *testing.T) {
	r := liveRig(t, aggregate.Window{Size: time.Minute, Idle: 2 * time.Second}, two)
	r.around(0, -600, -590, -540)
	r.around(1, 7200, 7201, 7202, 7203)
	r.expect(row(-600, 2))
	for range 3 {
		r.wait(time.Second)
		r.at(from(1), noon+7204)
	}
	r.expect(row(-540, 1))
	r.wait(3 * time.Second)
	r.around(0, -480, -420)
	r.expect(row(-480, 1))
}

func TestThePresentReachesALine(t *testing.T) {
	r := liveRig(t, aggregate.Window{Size: 10 * time.Second, Idle: time.Second}, one)
	r.around(0, -2, -1, 15, 9000*day)
	r.wait(19 * time.Second)
	r.expect(row(-10, 2))
	r.wait(time.Second)
	r.expect(row(10, 1))
}

func TestStateWithoutVotes(t *testing.T) {
	r := liveRig(t, aggregate.Window{Size: time.Minute, Idle: time.Second}, one)
	r.around(0, -600, -590)
	key := originID{}.key()
	value, _, err := r.Get(key)
	r.check(err)
	r.Set(key, value[:len(value)-2]) // as release 0.4.0 has stored it
	r.Delete([]byte{keyVote})
	r.commit(nil)
	r.restart()
	r.wait(time.Second)
	r.expect(row(-600, 2))
}

func TestLiveMonths(t *testing.T) {
	r := newRig(t, aggregate.Window{Months: 1}, one)
	r.at(from(0), 0, 30*day, 31*day, 59*day-1, 30*day, 59*day)
	r.expect(fmt.Sprint("0:2 ", 31*day, ":2 late:", 30*day))
}
