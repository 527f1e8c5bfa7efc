package jq

// These builtins read more forms of times than gojq does, and never use the machine's zone. They leave what they cannot read to gojq,
// which knows some rare directives, and words the errors. gojq calls fromDate and strptime; the others are compiled code.

import (
	"bytes"
	"errors"
	"math"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"github.com/itchyny/timefmt-go"

	"weir/internal/base/stamp"
)

const (
	// secondsIndex is where a broken-down time has its seconds, the only part with a fraction.
	secondsIndex = 5
	// formatBytesMax is the longest format that compiled code prints. A directive of six bytes can print 1 KiB.
	formatBytesMax = 4 << 10
)

func fromDate(_ *Machine, v any, _ []any) any {
	text, _ := v.(string)
	t, err := stamp.Read(text)
	if errors.Is(err, stamp.ErrForm) {
		return nil
	} else if err != nil {
		return err
	}
	return []any{epoch(t)}
}

func strptime(_ *Machine, v any, args []any) any {
	text, _ := v.(string)
	format, _ := args[0].(string)
	t, rest, err := stamp.Cut(text, format, time.UTC, time.Now())
	if text == "" || format == "" || errors.Is(err, stamp.ErrForm) || strings.TrimSpace(rest) != "" {
		return nil
	} else if err != nil {
		return err
	}
	t = t.UTC()
	seconds := float64(t.Second()) + float64(t.Nanosecond())/1e9
	return []any{[]any{t.Year(), int(t.Month()) - 1, t.Day(), t.Hour(), t.Minute(), seconds, int(t.Weekday()), t.YearDay() - 1}}
}

func epoch(t time.Time) float64 { return float64(t.Unix()) + float64(t.Nanosecond())/1e9 }

// borrowed returns bytes as a string without a copy, for a function that does not keep it.
func borrowed(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// readDate is fromdate.
func readDate(m *Machine, text []byte) Value {
	t, err := stamp.Read(borrowed(text))
	if err != nil {
		return m.giveUp()
	}
	return m.float(epoch(t))
}

// readTime is strptime.
func readTime(m *Machine, text, format []byte) Value {
	var now time.Time
	if !bytes.Contains(format, []byte("%Y")) { // Only a missing year needs the clock.
		now = time.Now()
	}
	t, rest, err := stamp.Cut(borrowed(text), borrowed(format), time.UTC, now)
	if errors.Is(err, stamp.ErrForm) {
		t, err = timefmt.Parse(borrowed(text), string(format))
		rest = ""
	}
	if err != nil || len(text) == 0 || len(format) == 0 || strings.TrimSpace(rest) != "" {
		return m.giveUp()
	}
	return m.brokenDown(t.UTC())
}

// A brokenTime is a time with the text of its array. The next builtin mostly wants the time back.
type brokenTime struct {
	time time.Time
	text []byte
}

// brokenDown makes the array that gmtime gives.
func (m *Machine) brokenDown(t time.Time) Value {
	year, month, day := t.Date()
	hour, minute, second := t.Clock()
	start := len(m.scratch)
	b := append(m.scratch, '[')
	for i, n := range [...]int{year, int(month) - 1, day, hour, minute, second, int(t.Weekday()), t.YearDay() - 1} {
		switch {
		case i == secondsIndex && t.Nanosecond() != 0:
			b = append(appendFloat(b, float64(n)+float64(t.Nanosecond())/1e9), ',')
		case 0 <= n && n < 10:
			b = append(b, byte('0'+n), ',')
		case 0 <= n && n < 100:
			b = append(b, byte('0'+n/10), byte('0'+n%10), ',')
		default:
			b = append(strconv.AppendInt(b, int64(n), 10), ',')
		}
	}
	m.scratch = closed(b, ']')
	m.lastTime = brokenTime{t, append(m.lastTime.text[:0], m.scratch[start:]...)}
	return m.made(start, floating)
}

// timeOf reads seconds since 1970, or a broken-down time.
func (m *Machine) timeOf(v Value) (t time.Time, ok bool) {
	if f, ok := floatOf(v); ok {
		return time.Unix(splitSeconds(f)).UTC(), math.Abs(f) < exactMax
	}
	if v.Kind() != Array {
		return t, false
	}
	if bytes.Equal(v.text, m.lastTime.text) {
		return m.lastTime.time, true
	}
	var parts [8]float64
	item, next := v.next(1)
	for i := 0; i < len(parts) && !item.none(); i++ {
		if parts[i], ok = floatOf(item); !ok || math.Abs(parts[i]) >= math.MaxInt32 || i != secondsIndex && parts[i] != math.Trunc(parts[i]) {
			return t, false
		}
		item, next = v.next(next)
	}
	seconds, nanos := splitSeconds(parts[secondsIndex])
	return time.Date(int(parts[0]), time.Month(parts[1]+1), int(parts[2]), int(parts[3]), int(parts[4]), int(seconds), int(nanos), time.UTC), true
}

func splitSeconds(f float64) (seconds, nanos int64) {
	whole := math.Floor(f)
	return int64(whole), int64(math.Round((f - whole) * 1e9))
}

func gmtime(m *Machine, v Value) Value {
	if t, ok := m.timeOf(v); ok && v.Kind() == Number {
		return m.brokenDown(t)
	}
	return m.giveUp()
}

func mktime(m *Machine, v Value) Value {
	if t, ok := m.timeOf(v); ok && v.Kind() == Array {
		return m.float(epoch(t))
	}
	return m.giveUp()
}

func strftime(m *Machine, v, format Value) Value {
	t, ok := m.timeOf(v)
	if !ok || format.Kind() != String || len(format.text) > formatBytesMax {
		return m.giveUp()
	}
	layout := borrowed(m.content(format))
	start := len(m.scratch)
	m.scratch = append(timefmt.AppendFormat(append(m.scratch, '"'), t, layout), '"')
	if text := m.scratch[start+1 : len(m.scratch)-1]; !isPlain(text) {
		return m.quoteIfValid(text)
	}
	return m.made(start, 0)
}

func toDate(m *Machine, v Value) Value {
	const yearTenThousand = 253402300800
	t, ok := m.timeOf(v)
	if !ok || t.Before(time.Time{}) || t.Unix() >= yearTenThousand {
		return strftime(m, v, isoFormat)
	}
	start := len(m.scratch)
	m.scratch = append(t.AppendFormat(append(m.scratch, '"'), time.RFC3339), '"')
	return m.made(start, 0)
}

var isoFormat = Value{text: []byte(`"%Y-%m-%dT%H:%M:%SZ"`)}
