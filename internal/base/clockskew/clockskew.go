// Package clockskew recognizes wrong clocks.
package clockskew

import (
	"maps"
	"slices"
	"time"
)

// tolerance is how far two clocks may differ. It is far more than a message takes between them.
const tolerance = time.Minute

// InFuture reports whether a past event has a time, in Unix milliseconds, that only a wrong clock explains.
func InFuture(eventMS int64) bool { return time.Until(time.UnixMilli(eventMS)) > tolerance }

// Outliers returns how far each wrong clock is ahead of the median. Of two medians, the one closer to now counts.
func Outliers[K comparable](clocks map[K]time.Time, now time.Time) map[K]time.Duration {
	sorted := slices.SortedFunc(maps.Values(clocks), time.Time.Compare)
	if len(sorted) == 0 {
		return nil
	}
	median := sorted[len(sorted)/2]
	if lower := sorted[(len(sorted)-1)/2]; lower.Sub(now).Abs() < median.Sub(now).Abs() {
		median = lower
	}
	offsets := make(map[K]time.Duration)
	for key, clock := range clocks {
		if offset := clock.Sub(median); offset.Abs() > tolerance {
			offsets[key] = offset.Round(time.Second)
		}
	}
	return offsets
}
