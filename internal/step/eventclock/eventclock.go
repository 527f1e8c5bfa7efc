// Package eventclock decides whether the timestamp of a line may advance event time: the watermark of a window, or the
// clock by which the keys of a dedupe step expire. It does no I/O.
//
// A timestamp up to the present is always accepted. A future timestamp may come from a device with a wrong clock, and
// accepting it would make the lines of all other devices late. It is therefore accepted only if most recent lines are
// about as far in the future, which is what happens when this machine's own clock is slow.
//
// Times are microseconds since the Unix epoch.
package eventclock

import (
	"encoding/binary"
	"math"
	"slices"
	"time"
)

const (
	// SampleSize is the number of recent lines that a SkewFilter considers.
	SampleSize = 63
	// minFutureRatio is how many future lines it takes to outweigh one line that is not in the future. The ratio is high
	// because the two mistakes are unequal. Wrongly rejecting a timestamp does no harm as long as other lines advance
	// event time, whereas a watermark that has advanced too far can never move back. If a simple majority were enough,
	// and a third of all lines had wrong timestamps, those would sooner or later form the majority of a sample by chance.
	minFutureRatio = 3
	// maxClockSkew is how much the clocks of healthy machines may differ, including rounding to seconds.
	maxClockSkew = 2 * time.Second
	// minValidYear is a year before this program was written. A wall clock that shows an earlier year was never set, or
	// is simulated.
	minValidYear = 2025
)

// FutureCutoff returns the latest time that does not count as being in the future. If the wall clock is not set, no
// time is in the future.
func FutureCutoff(now time.Time) int64 {
	if now.UTC().Year() < minValidYear {
		return math.MaxInt64
	}
	return now.Add(maxClockSkew).UnixMicro()
}

// SkewFilter accepts or rejects the timestamps of one sequence of lines. It tracks the lead of each recent line, that
// is, how far its timestamp was in the future when it arrived. The zero value is ready to use.
type SkewFilter struct {
	lineCount       int64   // total number of lines seen
	leads           []int64 // ring buffer of recent leads, 0 for lines not in the future; nil until the first future line
	futureLines     int64   // number of non-zero leads
	cachedThreshold int64   // the last result of outlierThreshold; reset whenever the ring buffer wraps
}

// Accept records the timestamp of the next line, and reports whether it may advance event time. cutoff is the result of
// FutureCutoff.
func (f *SkewFilter) Accept(t, cutoff int64) bool {
	if t <= cutoff && f.futureLines == 0 {
		f.lineCount++
		return true
	}
	return f.acceptSlow(t, cutoff)
}

// acceptSlow is the part of Accept that runs if this line or a recent one is in the future.
func (f *SkewFilter) acceptSlow(t, cutoff int64) bool {
	lead := t - min(t, cutoff)
	f.push(lead)
	samples := min(f.lineCount, SampleSize)
	switch {
	case lead == 0:
		return true
	// Require minFutureRatio future lines for each recent line that is not in the future. The +1 assumes one more such
	// line, so that the very first lines cannot advance event time on their own.
	case f.futureLines < minFutureRatio*(samples-f.futureLines+1):
		return false
	case lead > f.cachedThreshold:
		f.cachedThreshold = outlierThreshold(f.leads, samples)
	}
	return lead <= f.cachedThreshold
}

// push adds a lead to the ring buffer, replacing the oldest.
func (f *SkewFilter) push(lead int64) {
	if f.leads == nil {
		f.leads = make([]int64, SampleSize)
	}
	index := f.lineCount % SampleSize
	if index == 0 {
		f.cachedThreshold = 0
	}
	// Leads are never negative, so min(x, 1) is 1 for a future line and 0 for any other.
	f.futureLines += min(lead, 1) - min(f.leads[index], 1)
	f.leads[index] = lead
	f.lineCount++
}

// outlierThreshold returns the largest lead that is consistent with the recent ones.
//
// Leads may rise evenly, as when buffered lines arrive in a burst. The lower quartile is then a quarter of their range
// below the median, and the newest lead half of the range above it, that is, 2*(median-quartile). The threshold allows
// twice that distance, plus an eighth of the median for jitter.
func outlierThreshold(leads []int64, samples int64) int64 {
	sorted := slices.Sorted(slices.Values(leads))[SampleSize-samples:] // drop the unused entries, whose zeros sort first
	quartile, median := sorted[samples/4], sorted[samples/2]
	return median + 4*(median-quartile) + median/8
}

// Append appends the stored form of f, as varints: lineCount, cachedThreshold and, if any lead is non-zero, the ring
// buffer.
func (f *SkewFilter) Append(dst []byte) []byte {
	dst = binary.AppendVarint(dst, f.lineCount)
	dst = binary.AppendVarint(dst, f.cachedThreshold)
	if f.futureLines > 0 {
		for _, lead := range f.leads {
			dst = binary.AppendVarint(dst, lead)
		}
	}
	return dst
}

// DecodeSkewFilter decodes the output of Append. Empty input yields the zero SkewFilter.
func DecodeSkewFilter(stored []byte) (f SkewFilter, ok bool) {
	var numbers []int64
	for len(stored) > 0 {
		n, size := binary.Varint(stored)
		if size <= 0 || n < 0 || n > math.MaxInt64/2 {
			return SkewFilter{}, false
		}
		numbers = append(numbers, n)
		stored = stored[size:]
	}
	if len(numbers) != 2 && len(numbers) != 2+SampleSize {
		return SkewFilter{}, len(numbers) == 0
	}
	f = SkewFilter{lineCount: numbers[0], cachedThreshold: numbers[1]}
	for _, lead := range numbers[2:] {
		f.leads = append(f.leads, lead)
		f.futureLines += min(lead, 1)
	}
	return f, true
}
