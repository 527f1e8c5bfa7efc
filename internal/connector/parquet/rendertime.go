package parquet

// This file is pure: how times are written in JSON. The forms are those of DuckDB in the zone UTC.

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
	daySeconds = 24 * 60 * 60
	// julianEpoch is the Julian day of 1970-01-01.
	julianEpoch = 2440588
)

// timeRenderer returns nil for an unknown unit.
func timeRenderer(unit format.TimeUnit, utc bool, text func(dst []byte, n int64, unit time.Duration) []byte) renderer {
	if unit.Value == nil {
		return nil
	}
	end := `"`
	if utc {
		end = `+00"`
	}
	return func(dst, v []byte) []byte {
		if word := infinity(intOf(v), math.MaxInt64); word != "" {
			return append(dst, word...)
		}
		return append(text(append(dst, '"'), intOf(v), unit.Value.Duration()), end...)
	}
}

// infinity returns "" for a time that is finite.
func infinity(n, most int64) string {
	switch n {
	case most:
		return `"infinity"`
	case -most:
		return `"-infinity"`
	}
	return ""
}

func appendDate(dst, v []byte) []byte {
	if word := infinity(intOf(v), math.MaxInt32); word != "" {
		return append(dst, word...)
	}
	return append(appendDay(append(dst, '"'), time.Unix(intOf(v)*daySeconds, 0)), '"')
}

// appendInt96 reads a timestamp of Spark and Impala: the nanoseconds of a day, and its Julian number.
func appendInt96(dst, v []byte) []byte {
	t := time.Unix((intOf(v[8:])-julianEpoch)*daySeconds, intOf(v[:8]))
	return append(appendTimestamp(append(dst, '"'), t), '"')
}

func appendTimestamp(dst []byte, t time.Time) []byte {
	seconds := (t.Unix()%daySeconds + daySeconds) % daySeconds
	return appendClock(append(appendDay(dst, t), ' '), time.Duration(seconds)*time.Second+time.Duration(t.Nanosecond()))
}

func appendDay(dst []byte, t time.Time) []byte {
	year, month, day := t.UTC().Date()
	if year < 1 {
		return fmt.Appendf(dst, "%04d-%02d-%02d (BC)", 1-year, month, day)
	}
	dst = appendPadded(dst, int64(year), 1000)
	dst = appendPadded(append(dst, '-'), int64(month), 10)
	return appendPadded(append(dst, '-'), int64(day), 10)
}

func appendClock(dst []byte, d time.Duration) []byte {
	dst = appendPadded(dst, int64(d/time.Hour), 10)
	dst = appendPadded(append(dst, ':'), int64(d/time.Minute%60), 10)
	dst = appendPadded(append(dst, ':'), int64(d/time.Second%60), 10)
	if d%time.Second == 0 {
		return dst
	}
	return bytes.TrimRight(appendPadded(append(dst, '.'), int64(d%time.Second), 1e8), "0")
}

// appendPadded gives n at least as many digits as a power of ten has.
func appendPadded(dst []byte, n, power int64) []byte {
	for ; power > max(n, 1); power /= 10 {
		dst = append(dst, '0')
	}
	return strconv.AppendInt(dst, n, 10)
}

// appendInterval reads months, days and milliseconds.
func appendInterval(dst, v []byte) []byte {
	months, days := intOf(v[:4]), intOf(v[4:8])
	rest := time.Duration(binary.LittleEndian.Uint32(v[8:])) * time.Millisecond
	units := [...]string{"year", "month", "day"}
	dst = append(dst, '"')
	for i, n := range [...]int64{months / 12, months % 12, days} {
		if n == 1 {
			dst = fmt.Appendf(dst, "1 %s ", units[i])
		} else if n != 0 {
			dst = fmt.Appendf(dst, "%d %ss ", n, units[i])
		}
	}
	if rest > 0 || months == 0 && days == 0 {
		dst = appendClock(dst, rest)
	}
	return append(bytes.TrimRight(dst, " "), '"')
}
