// Package ratemeter measures how fast a counter grows, for display.
//
// A fixed period suits only some speeds. Over three seconds, work that finishes a block once a minute has a rate of zero
// most of the time, and a huge one in between. A Meter therefore measures from one increase of the counter to another, and
// reaches back until that period holds enough of them.
package ratemeter

import (
	"sync"
	"time"
)

const (
	// Interval is the resolution of a Meter. Its user should observe the counter at least this often.
	Interval = time.Second
	// A period holds enough if the counter has increased minIncreases times, and by minCount in all.
	minIncreases = 3
	minCount     = 100
	// A period is limited to maxIncreases increases, and to maxPeriod unless it would then have none.
	maxIncreases = 20
	maxPeriod    = time.Minute
	// The rate is zero once the counter has stood still for idleFactor times the usual time between two increases.
	idleFactor = 3
)

// A Meter is safe for concurrent use. The zero value is ready to use, and measures from its first observation.
type Meter struct {
	mu sync.Mutex
	// samples has the first observation and those that found an increase, oldest first. Their times are about an Interval
	// apart or more.
	samples []sample
}

type sample struct {
	at    time.Time
	count uint64
}

// Observe records the value of the counter, and returns its growth per second. A value below an earlier one is no increase.
func (m *Meter) Observe(now time.Time, count uint64) (perSecond float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.samples) == 0 {
		m.samples = []sample{{now, count}}
	}
	samples := m.samples
	if last := samples[len(samples)-1]; count > last.count && now.After(last.at) {
		samples = append(samples, sample{now, count})
		for len(samples) > 1+maxIncreases || len(samples) > 2 && now.Sub(samples[0].at) > maxPeriod {
			samples = samples[1:]
		}
		if now.Sub(last.at) >= Interval*9/10 { // The margin allows for a ticker's jitter.
			m.samples = samples
		}
	}
	return rateOf(samples, now)
}

func rateOf(samples []sample, now time.Time) float64 {
	newest := len(samples) - 1
	if newest == 0 {
		return 0
	}
	first, last := max(newest-minIncreases, 0), samples[newest]
	for first > 0 && last.count-samples[first].count < minCount {
		first--
	}
	period := last.at.Sub(samples[first].at)
	usualGap, idle := max(period/time.Duration(newest-first), Interval), now.Sub(last.at)
	if idle > idleFactor*usualGap {
		return 0
	}
	// The time by which the next increase is overdue belongs to the period too.
	return float64(last.count-samples[first].count) / (period + max(idle-usualGap, 0)).Seconds()
}
