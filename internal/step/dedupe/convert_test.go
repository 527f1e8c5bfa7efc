package dedupe

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// changeLimit restarts the harness with another time limit. Before that, it abandons a conversion to a third limit.
func (r *testHarness) changeLimit(first, within time.Duration) {
	r.open = func() *Set {
		abandoned, set := NewSet(7*time.Second, true), NewSet(within, true)
		for i, more := 0, true; more || i <= 2; i++ {
			converter := set
			if i < 2 && first > 0 {
				converter = abandoned
			}
			var err error
			more, err = converter.Convert(r, first)
			r.commit(err)
		}
		return set
	}
	r.restart()
}

func TestKeysSurviveAnotherLimit(t *testing.T) {
	now := time.Duration(time.Now().UnixNano())
	for _, c := range []struct {
		limits             []time.Duration
		keys               int
		repeatAt, passesAt time.Duration // times of later lines with the first key; passesAt is 0 if none passes
	}{
		{[]time.Duration{0, time.Hour}, 10, now + time.Minute, now + 2*time.Hour},
		{[]time.Duration{0, time.Hour, time.Minute, 0}, 10, now + 2*time.Hour, 0},
		{[]time.Duration{time.Second, time.Hour}, keysPerConversion + 10, 59 * time.Minute, 61 * time.Minute},
		{[]time.Duration{time.Hour, time.Minute}, 10, 59 * time.Second, 61 * time.Second},
		{[]time.Duration{time.Hour, 0}, 10, now, 0},
	} {
		r := newTestHarness(t, c.limits[0], true)
		var lines []testLine
		for i := range c.keys {
			lines = append(lines, testLine{1, fmt.Sprint(i), time.Duration(i-5) * time.Millisecond})
		}
		r.add(lines...)
		for _, within := range c.limits[1:] {
			r.changeLimit(c.limits[0], within)
		}
		if slices.Contains(r.add(append(lines, testLine{1, "0", c.repeatAt})...), true) {
			t.Errorf("%v: a repeat passes", c.limits)
		}
		if got := r.add(testLine{1, "new", 0}, testLine{1, "0", c.passesAt}); !got[0] || got[1] != (c.passesAt != 0) {
			t.Errorf("%v: a new key and a distant line pass: %v", c.limits, got)
		}
	}
}

func linesOfDay(day int) (lines []testLine) {
	for i := day * 1440; i < (day+1)*1440; i++ {
		lines = append(lines, testLine{1, fmt.Sprint(i), time.Duration(i) * time.Minute})
	}
	return lines
}

func TestConvertedKeysExpireAndLateLinesAreReported(t *testing.T) {
	r := newTestHarness(t, 24*time.Hour, true)
	r.add(linesOfDay(0)...)
	r.changeLimit(24*time.Hour, time.Hour)
	r.add(linesOfDay(5)...)
	if n := r.countStoredKeys(); n > 300 || r.set.mayHaveForgotten {
		t.Errorf("%d keys are left; reported: %v", n, r.set.mayHaveForgotten)
	}
	r.restart()
	if r.add(testLine{2, "0", 0}); !r.set.mayHaveForgotten {
		t.Error("a line of a new partition, whose key has expired, is not reported")
	}
}

func TestLaterRunsRememberOldKeys(t *testing.T) {
	r := newTestHarness(t, time.Hour, false)
	for day := range 3 {
		r.add(linesOfDay(day)...)
		r.commit(r.set.Maintain(r, true))
		r.restart()
	}
	if slices.Contains(r.add(linesOfDay(0)...), true) {
		t.Error("a line of the first run passes again")
	}
}
