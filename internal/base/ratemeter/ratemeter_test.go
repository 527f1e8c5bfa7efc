package ratemeter

import (
	"math"
	"testing"
	"time"
)

func TestRate(t *testing.T) {
	bursts := func(size uint64, every time.Duration) func(time.Duration) uint64 {
		return func(elapsed time.Duration) uint64 { return size * uint64(elapsed/every) }
	}
	steady := bursts(1, time.Millisecond)
	for name, c := range map[string]struct {
		countAt  func(time.Duration) uint64
		from, to time.Duration // when the rate is checked
		want     float64
	}{
		"steady":                {steady, 200 * time.Millisecond, time.Minute, 1000},
		"calls that take 3 s":   {bursts(1, 3*time.Second), 3 * time.Second, 5 * time.Minute, 1.0 / 3},
		"a block every 40 s":    {bursts(9200, 40*time.Second), 40 * time.Second, 10 * time.Minute, 230},
		"a block every 5 min":   {bursts(600, 5*time.Minute), 5 * time.Minute, time.Hour, 2},
		"nothing finished yet":  {bursts(1, time.Hour), 0, time.Minute, 0},
		"the work has stopped":  {func(d time.Duration) uint64 { return steady(min(d, 10*time.Second)) }, 14 * time.Second, time.Minute, 0},
		"work after a long gap": {func(d time.Duration) uint64 { return steady(max(d-time.Hour, 0)) }, time.Hour + 2*time.Second, 61 * time.Minute, 1000},
	} {
		var m Meter
		for elapsed := time.Duration(0); elapsed <= c.to; elapsed += 200 * time.Millisecond {
			got := m.Observe(time.Unix(0, 0).Add(elapsed), c.countAt(elapsed))
			if elapsed >= c.from && math.Abs(got-c.want) > c.want/10 {
				t.Errorf("%s: the rate after %v is %v, want %v", name, elapsed, got, c.want)
				break
			}
		}
	}
}
