// Package eventclock decides whether the time of a line may move a watermark, or the clock by which the keys of a dedupe expire. It is pure.
//
// A time up to the present always may. A later one may come from a device whose clock is wrong, and would make the lines of all others
// late. So it counts only if most recent lines are about as far ahead, as they are when this machine's own clock is behind.
//
// Times are microseconds since 1970.
package eventclock

import (
	"encoding/binary"
	"math"
	"slices"
	"time"
)

const (
	// SampleSize is how many lines have a say.
	SampleSize = 63
	// majority is how many lines that are ahead outweigh one that is not. Waiting costs nothing while right lines come, whereas a
	// watermark never moves back. With a bare majority, a wrong third of the lines would sooner or later win by chance.
	majority = 3
	// skew is how far the clocks of healthy machines may differ, with times that are rounded to seconds.
	skew = 2 * time.Second
	// unsetBefore is a year before this program was written. A clock that shows an earlier one was never set, or is simulated.
	unsetBefore = 2025
)

// FutureCutoff returns the latest time that is not ahead of the wall clock. If that clock is not set, no time is.
func FutureCutoff(now time.Time) int64 {
	if now.UTC().Year() < unsetBefore {
		return math.MaxInt64
	}
	return now.Add(skew).UnixMicro()
}

// SkewFilter remembers how far the recent lines of a sequence were ahead of the present. The zero value has seen no line.
type SkewFilter struct {
	lines int64   // counts all lines
	leads []int64 // a ring: how far each recent line was ahead when it came, or 0; nil until one was
	ahead int64   // how many of the leads are not 0
	limit int64   // A lead up to this was found to agree with the others, during this turn of the ring.
}

// Accept takes the time of the next line, and reports whether it may move a clock. present is the result of Present.
func (v *SkewFilter) Accept(t, present int64) bool {
	if t <= present && v.ahead == 0 {
		v.lines++
		return true
	}
	return v.weigh(t, present)
}

func (v *SkewFilter) weigh(t, present int64) bool {
	lead := t - min(t, present)
	v.push(lead)
	seen := min(v.lines, SampleSize)
	switch {
	case lead == 0:
		return true
	case v.ahead < majority*(seen-v.ahead+1):
		return false
	case lead > v.limit:
		v.limit = fence(v.leads, seen)
	}
	return lead <= v.limit
}

// push replaces the lead of the oldest line.
func (v *SkewFilter) push(lead int64) {
	if v.leads == nil {
		v.leads = make([]int64, SampleSize)
	}
	slot := v.lines % SampleSize
	if slot == 0 {
		v.limit = 0
	}
	v.ahead += min(lead, 1) - min(v.leads[slot], 1)
	v.leads[slot] = lead
	v.lines++
}

// fence returns the greatest lead that agrees with those of the lines that were seen. The newest line of a backlog, whose times rise
// evenly, is twice as far above the median as the lower quartile is below it. The fence allows twice that, and an eighth for jitter.
func fence(leads []int64, seen int64) int64 {
	sorted := slices.Sorted(slices.Values(leads))[SampleSize-seen:]
	quartile, median := sorted[seen/4], sorted[seen/2]
	return median + 4*(median-quartile) + median/8
}

// Append appends the stored form of v, as varints: the number of lines, the limit, and the ring if any lead is not 0.
func (v *SkewFilter) Append(dst []byte) []byte {
	dst = binary.AppendVarint(dst, v.lines)
	dst = binary.AppendVarint(dst, v.limit)
	if v.ahead > 0 {
		for _, lead := range v.leads {
			dst = binary.AppendVarint(dst, lead)
		}
	}
	return dst
}

// DecodeSkewFilter reads what Append has written. No bytes give the zero Vote.
func DecodeSkewFilter(stored []byte) (v SkewFilter, ok bool) {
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
	v = SkewFilter{lines: numbers[0], limit: numbers[1]}
	for _, lead := range numbers[2:] {
		v.leads = append(v.leads, lead)
		v.ahead += min(lead, 1)
	}
	return v, true
}
