package coltype

// This file reads numpy's arrays of dates and durations from their data, because their JSON has at most microseconds.

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"slices"
	"time"

	"weir/internal/record/docbuffer"
	"weir/internal/record/rowtype"
)

// timeDType matches the dtypes datetime64 (M) and timedelta64 (m) whose units are in numpyTicks.
var timeDType = regexp.MustCompile(`^<([Mm])8\[(D|h|m|s|ms|us|ns)\]$`)

var numpyTicks = map[string]time.Duration{
	"D": 24 * time.Hour, "h": time.Hour, "m": time.Minute, "s": time.Second, "ms": time.Millisecond, "us": time.Microsecond, "ns": time.Nanosecond,
}

// lossyDType matches the other dtypes whose JSON lacks something: the names of a record's fields, or a part of a second.
var lossyDType = regexp.MustCompile(`^\[|M8\[\d*[npfa]s\]$`)

// LosesDataAsJSON reports whether b is an array that ExpandTimes does not take, and whose JSON is not exact.
func LosesDataAsJSON(b *docbuffer.Buffer) bool {
	return b.Numpy != "" && lossyDType.MatchString(b.Numpy)
}

// ExpandTimes returns an array of dates or durations as nested lists of typed values, or nil for any other buffer.
func ExpandTimes(b *docbuffer.Buffer) (json []byte, _ *docbuffer.Set) {
	if b.Numpy == "" {
		return nil, nil
	}
	m, size := timeDType.FindStringSubmatch(b.Numpy), 8
	for _, n := range b.Shape {
		size = min(size*min(n, math.MaxInt32), math.MaxInt32)
	}
	if m == nil || size == 0 || size != len(b.Data) {
		return nil, nil
	}
	marker, tick := docbuffer.NewMarker(0), numpyTicks[m[2]]
	var appendItems func(data []byte, shape []int)
	appendItems = func(data []byte, shape []int) {
		if len(shape) > 0 {
			separator := byte('[')
			for part := range slices.Chunk(data, len(data)/shape[0]) {
				json, separator = append(json, separator), ','
				appendItems(part, shape[1:])
			}
			json = append(json, ']')
		} else if ticks := int64(binary.LittleEndian.Uint64(data)); ticks == math.MinInt64 { // NaT
			json = append(json, "null"...)
		} else {
			t, text := spellNumpyTime(m[1] == "m", ticks, tick)
			json = marker.AppendValue(json, t, docbuffer.AsPython, "", fmt.Appendf(nil, `"%s"`, text))
		}
	}
	appendItems(b.Data, b.Shape)
	return json, docbuffer.NewSet(marker.Buffer())
}

func spellNumpyTime(isDuration bool, ticks int64, tick time.Duration) (docbuffer.Type, string) {
	nanos := new(big.Int).Mul(big.NewInt(ticks), big.NewInt(int64(tick)))
	if isDuration {
		return docbuffer.Duration, rowtype.DurationDetail(nanos)
	}
	seconds, fraction := nanos.DivMod(nanos, big.NewInt(int64(time.Second)), new(big.Int))
	t, layout := time.Unix(seconds.Int64(), fraction.Int64()).UTC(), "2006-01-02T15:04:05"
	switch {
	case tick == 24*time.Hour:
		return docbuffer.Date, t.Format(time.DateOnly)
	case tick == time.Nanosecond:
		layout += ".000000000"
	case t.Nanosecond() != 0:
		layout += ".000000"
	}
	return docbuffer.Timestamp, t.Format(layout)
}
