package jq

// This file implements jq's date and time builtins. They accept more time formats than those of the gojq library, and
// never use the host's time zone.
//
// A Machine runs jq filters. It first tries compiled code, which consists of Go closures that work directly on JSON text.
// A Value is a piece of such text, and new Values are built in the Machine's scratch buffer. For errors and unusual
// cases, the Machine reruns the filter in the gojq interpreter. Most builtins therefore have two versions:
//
//   - Functions that return a Value are called from compiled code. For input that they cannot handle they call
//     Machine.fallBack, which requests the rerun.
//   - Functions named gojqX are called from gojq, with decoded values. They return an error, or the result as the only
//     element of a slice. They may also return nil to pass the call on to gojq's own builtin, which supports some rare
//     directives and produces the error messages.
//
// A broken-down time is jq's array [year, month from 0, day, hour, minute, second, weekday, day of the year from 0].
//
// Without the compiled versions, a run that applies fromdate and strftime to each line takes six times as long.

import (
	"bytes"
	"errors"
	"math"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"github.com/itchyny/gojq"
	"github.com/itchyny/timefmt-go"

	"weir/internal/base/timeparse"
)

const (
	// secondsIndex is the index of the seconds in a broken-down time. Only the seconds may have a fraction.
	secondsIndex = 5
	// maxTimeFormatBytes is the longest format that strftime handles without gojq. It bounds the output, because with a
	// field width, a directive of six bytes can print 1 KiB.
	maxTimeFormatBytes = 4 << 10
	// nanoPrecisionLimit is about 97 days, in seconds. A float64 of this size or more cannot resolve nanoseconds.
	nanoPrecisionLimit = 1 << 23
)

func gojqFromDate(_ *Machine, v any, _ []any) any {
	text, _ := v.(string)
	t, err := timeparse.Parse(text)
	if errors.Is(err, timeparse.ErrFormat) {
		return nil
	} else if err != nil {
		return err
	}
	return []any{toEpochSeconds(t)}
}

func gojqStrptime(_ *Machine, v any, args []any) any {
	text, _ := v.(string)
	format, _ := args[0].(string)
	t, rest, err := timeparse.ParsePrefix(text, format, time.UTC, time.Now())
	// timeparse does not support the format, or the text does not match it. Try timefmt, the library that gojq uses.
	if errors.Is(err, timeparse.ErrFormat) {
		t, err = timefmt.Parse(text, format)
		rest = ""
		if err != nil {
			return nil
		}
	}
	if text == "" || format == "" || strings.TrimSpace(rest) != "" {
		return nil
	} else if err != nil {
		return err
	}
	return []any{gojqBrokenDownTime(t.UTC())}
}

func gojqGmtime(_ *Machine, v any, _ []any) any {
	f, ok := gojq.ToFloat64(v)
	t, exact := fromEpochSeconds(f)
	if !ok || !exact {
		return nil
	}
	return []any{gojqBrokenDownTime(t)}
}

func gojqMktime(_ *Machine, v any, _ []any) any {
	items, ok := v.([]any)
	var parts timeParts
	for i := 0; ok && i < min(len(items), len(parts)); i++ {
		parts[i], ok = gojq.ToFloat64(items[i])
	}
	t, inRange := parts.toTime()
	if !ok || !inRange {
		return nil
	}
	return []any{toEpochSeconds(t)}
}

func gojqStrftime(_ *Machine, v any, args []any) any {
	f, isNumber := gojq.ToFloat64(v)
	format, isText := args[0].(string)
	t, exact := fromEpochSeconds(f)
	if !isNumber || !isText || !exact {
		return nil
	}
	return []any{timefmt.Format(t, format)}
}

// gojqBrokenDownTime returns t as a broken-down time for gojq.
func gojqBrokenDownTime(t time.Time) []any {
	return []any{t.Year(), int(t.Month()) - 1, t.Day(), t.Hour(), t.Minute(), fractionalSeconds(t), int(t.Weekday()), t.YearDay() - 1}
}

// fractionalSeconds returns the seconds within the minute. It divides only once, because adding the whole seconds
// and the fraction would round twice, and give 1.1179999999999999 for 1.118.
func fractionalSeconds(t time.Time) float64 {
	return (1e9*float64(t.Second()) + float64(t.Nanosecond())) / 1e9
}

// toEpochSeconds returns the seconds since 1970. It truncates the digits that a float cannot hold, because rounding
// would turn .999999999 into the next second.
func toEpochSeconds(t time.Time) float64 {
	seconds := float64(t.Unix())
	if math.Abs(seconds) < nanoPrecisionLimit {
		return float64(t.UnixNano()) / 1e9
	}
	return seconds + float64(t.Nanosecond()/1e3)/1e6
}

// fromEpochSeconds is the inverse of toEpochSeconds. exact is false if f is too large to hold whole seconds exactly.
func fromEpochSeconds(f float64) (t time.Time, exact bool) {
	seconds := math.Floor(f)
	nanos := math.Round((f - seconds) * 1e9)
	// At this size, the float nearest to a time may lie just below it, so that .123 would come back as .122999907. Round to
	// microseconds, or to milliseconds if that gives the same float.
	if math.Abs(f) >= nanoPrecisionLimit {
		millis := math.Round(nanos / 1e6)
		nanos = 1e3 * min(math.Round(nanos/1e3), 999_999)
		if seconds+millis/1e3 == f {
			nanos = 1e6 * millis
		}
	}
	return time.Unix(int64(seconds), int64(nanos)).UTC(), math.Abs(f) < maxExactFloat
}

// timeParts holds the numbers of a broken-down time.
type timeParts [8]float64

// toTime converts p to a time in UTC. ok is false if a part is out of range, or if a part other than the seconds
// has a fraction.
func (p *timeParts) toTime() (t time.Time, ok bool) {
	for i, part := range p {
		if !(math.Abs(part) < math.MaxInt32) || i != secondsIndex && part != math.Trunc(part) {
			return t, false
		}
	}
	seconds := math.Floor(p[secondsIndex])
	nanos := math.Round((p[secondsIndex] - seconds) * 1e9)
	return time.Date(int(p[0]), time.Month(p[1]+1), int(p[2]), int(p[3]), int(p[4]), int(seconds), int(nanos), time.UTC), true
}

// unsafeString returns b as a string without copying it. The string must not be retained.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// fromDate implements fromdate.
func fromDate(m *Machine, text []byte) Value {
	t, err := timeparse.Parse(unsafeString(text))
	if err != nil {
		return m.fallBack()
	}
	return m.newFloat(toEpochSeconds(t))
}

func strptime(m *Machine, text, format []byte) Value {
	var now time.Time
	if !bytes.Contains(format, []byte("%Y")) { // The current time is needed only to infer a missing year.
		now = time.Now()
	}
	t, rest, err := timeparse.ParsePrefix(unsafeString(text), unsafeString(format), time.UTC, now)
	if errors.Is(err, timeparse.ErrFormat) {
		t, err = timefmt.Parse(unsafeString(text), string(format))
		rest = ""
	}
	if err != nil || len(text) == 0 || len(format) == 0 || strings.TrimSpace(rest) != "" {
		return m.fallBack()
	}
	return m.newBrokenDownTime(t.UTC())
}

// A brokenDownTimeCache pairs a time with the JSON text of its broken-down form. The next builtin in a filter usually
// converts that text back to a time, and the cache saves parsing it.
type brokenDownTimeCache struct {
	time time.Time
	text []byte
}

// newBrokenDownTime returns t as a broken-down time, and caches the pair in m.
func (m *Machine) newBrokenDownTime(t time.Time) Value {
	year, month, day := t.Date()
	hour, minute, second := t.Clock()
	start := len(m.scratch)
	b := append(m.scratch, '[')
	for i, n := range [...]int{year, int(month) - 1, day, hour, minute, second, int(t.Weekday()), t.YearDay() - 1} {
		switch {
		case i == secondsIndex && t.Nanosecond() != 0:
			b = append(appendFloat(b, fractionalSeconds(t)), ',')
		case 0 <= n && n < 10:
			b = append(b, byte('0'+n), ',')
		case 0 <= n && n < 100:
			b = append(b, byte('0'+n/10), byte('0'+n%10), ',')
		default:
			b = append(strconv.AppendInt(b, int64(n), 10), ',')
		}
	}
	m.scratch = closeContainer(b, ']')
	m.lastBrokenDownTime = brokenDownTimeCache{t, append(m.lastBrokenDownTime.text[:0], m.scratch[start:]...)}
	// finishValue returns the text written since start as a Value. flagMaybeFloat notes that gojq may hold some of these
	// integers as float64s. Later arithmetic needs to know that, in order to round large results as gojq would.
	return m.finishValue(start, flagMaybeFloat)
}

// valueToTime converts seconds since 1970, or a broken-down time, to a time.
func (m *Machine) valueToTime(v Value) (t time.Time, ok bool) {
	if f, ok := finiteFloat(v); ok {
		return fromEpochSeconds(f)
	}
	if v.Kind() != Array {
		return t, false
	}
	if bytes.Equal(v.text, m.lastBrokenDownTime.text) {
		return m.lastBrokenDownTime.time, true
	}
	var parts timeParts
	item, next := v.nextElement(1) // The first item follows the opening bracket, at byte offset 1.
	for i := 0; i < len(parts) && !item.isAbsent(); i++ {
		parts[i], ok = finiteFloat(item)
		if !ok {
			return t, false
		}
		item, next = v.nextElement(next)
	}
	return parts.toTime()
}

func gmtime(m *Machine, v Value) Value {
	if t, ok := m.valueToTime(v); ok && v.Kind() == Number {
		return m.newBrokenDownTime(t)
	}
	return m.fallBack()
}

func mktime(m *Machine, v Value) Value {
	if t, ok := m.valueToTime(v); ok && v.Kind() == Array {
		return m.newFloat(toEpochSeconds(t))
	}
	return m.fallBack()
}

func strftime(m *Machine, v, format Value) Value {
	t, ok := m.valueToTime(v)
	if !ok || format.Kind() != String || len(format.text) > maxTimeFormatBytes {
		return m.fallBack()
	}
	layout := unsafeString(m.stringContent(format))
	start := len(m.scratch)
	m.scratch = append(timefmt.AppendFormat(append(m.scratch, '"'), t, layout), '"')
	// The output is between quotes already. If it is not plain ASCII, it may need escapes, so encode it as a string again.
	if text := m.scratch[start+1 : len(m.scratch)-1]; !isPlainASCII(text) {
		return m.newStringIfValid(text)
	}
	return m.finishValue(start, 0) // the text written since start, with no valueFlags
}

// toDate implements todate. Package time formats the years 1 to 9999, and all other input is left to strftime.
func toDate(m *Machine, v Value) Value {
	const yearTenThousand = 253402300800
	t, ok := m.valueToTime(v)
	if !ok || t.Before(time.Time{}) || t.Unix() >= yearTenThousand {
		return strftime(m, v, isoFormat)
	}
	start := len(m.scratch)
	m.scratch = append(t.AppendFormat(append(m.scratch, '"'), time.RFC3339), '"')
	return m.finishValue(start, 0)
}

var isoFormat = Value{text: []byte(`"%Y-%m-%dT%H:%M:%SZ"`)}
