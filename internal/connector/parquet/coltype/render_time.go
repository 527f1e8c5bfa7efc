package coltype

// This file renders the dates, times and intervals of a Parquet file as JSON, in the same format as DuckDB with its
// time zone set to UTC. It does no I/O.

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/parquet-go/parquet-go/format"
)

const (
	secondsPerDay = 24 * 60 * 60
	// julianEpoch is the Julian day number of 1970-01-01.
	julianEpoch = 2440588
)

// timeRenderer returns the renderer for a time or timestamp column: a function that appends the JSON for a raw column
// value to dst. Such a value is an integer that counts ticks of the given unit, such as microseconds. The renderer
// formats it with appendTime, and adds the quotes and, if isUTC is set, the offset +00. timeRenderer returns nil if the
// unit is unknown.
func timeRenderer(unit format.TimeUnit, isUTC bool, appendTime func(dst []byte, ticks int64, unit time.Duration) []byte) Renderer {
	if unit.Value == nil {
		return nil
	}
	suffix := `"`
	if isUTC {
		suffix = `+00"`
	}
	return func(dst, raw []byte) []byte {
		if literal := infinityLiteral(DecodeInt(raw), math.MaxInt64); literal != "" {
			return append(dst, literal...)
		}
		return append(appendTime(append(dst, '"'), DecodeInt(raw), unit.Value.Duration()), suffix...)
	}
}

// infinityLiteral returns the JSON for the values ±maxValue, which stand for infinite times, and "" for any other
// value.
func infinityLiteral(n, maxValue int64) string {
	switch n {
	case maxValue:
		return `"infinity"`
	case -maxValue:
		return `"-infinity"`
	}
	return ""
}

// appendDate is the renderer for a date column, whose values count the days since 1970-01-01.
func appendDate(dst, raw []byte) []byte {
	if literal := infinityLiteral(DecodeInt(raw), math.MaxInt32); literal != "" {
		return append(dst, literal...)
	}
	return append(appendCalendarDate(append(dst, '"'), time.Unix(DecodeInt(raw)*secondsPerDay, 0)), '"')
}

// appendInt96 appends a legacy timestamp of Spark and Impala, which consists of the nanoseconds within the day and the
// Julian day number.
func appendInt96(dst, raw []byte) []byte {
	return append(appendTimestamp(append(dst, '"'), decodeInt96(raw)), '"')
}

func decodeInt96(raw []byte) time.Time {
	return time.Unix((DecodeInt(raw[8:])-julianEpoch)*secondsPerDay, DecodeInt(raw[:8]))
}

func appendTimestamp(dst []byte, t time.Time) []byte {
	seconds := (t.Unix()%secondsPerDay + secondsPerDay) % secondsPerDay
	return appendTimeOfDay(append(appendCalendarDate(dst, t), ' '), time.Duration(seconds)*time.Second+time.Duration(t.Nanosecond()))
}

// appendCalendarDate appends the date of t as YYYY-MM-DD, without quotes.
func appendCalendarDate(dst []byte, t time.Time) []byte {
	year, month, day := t.UTC().Date()
	if year < 1 {
		return fmt.Appendf(dst, "%04d-%02d-%02d (BC)", 1-year, month, day)
	}
	dst = appendPadded(dst, int64(year), 1000)
	dst = appendPadded(append(dst, '-'), int64(month), 10)
	return appendPadded(append(dst, '-'), int64(day), 10)
}

func appendTimeOfDay(dst []byte, d time.Duration) []byte {
	dst = appendPadded(dst, int64(d/time.Hour), 10)
	dst = appendPadded(append(dst, ':'), int64(d/time.Minute%60), 10)
	dst = appendPadded(append(dst, ':'), int64(d/time.Second%60), 10)
	if d%time.Second == 0 {
		return dst
	}
	return bytes.TrimRight(appendPadded(append(dst, '.'), int64(d%time.Second), 1e8), "0")
}

// appendPadded appends n with leading zeros, so that it has at least as many digits as powerOfTen. For example, 10
// pads to two digits, and 1000 to four.
func appendPadded(dst []byte, n, powerOfTen int64) []byte {
	for ; powerOfTen > max(n, 1); powerOfTen /= 10 {
		dst = append(dst, '0')
	}
	return strconv.AppendInt(dst, n, 10)
}

// appendInterval appends an interval, which Parquet stores as months, days and milliseconds.
func appendInterval(dst, raw []byte) []byte {
	months, days := DecodeInt(raw[:4]), DecodeInt(raw[4:8])
	timePart := time.Duration(binary.LittleEndian.Uint32(raw[8:])) * time.Millisecond
	units := [...]string{"year", "month", "day"}
	dst = append(dst, '"')
	for i, n := range [...]int64{months / 12, months % 12, days} {
		if n == 1 {
			dst = fmt.Appendf(dst, "1 %s ", units[i])
		} else if n != 0 {
			dst = fmt.Appendf(dst, "%d %ss ", n, units[i])
		}
	}
	if timePart > 0 || months == 0 && days == 0 {
		dst = appendTimeOfDay(dst, timePart)
	}
	return append(bytes.TrimRight(dst, " "), '"')
}
