package jq

// These builtins read more forms of times than gojq does, and never use the machine's zone. They leave what they cannot read to gojq,
// which knows some rare directives, and words the errors. gojq calls those that take and return any; the others are compiled code.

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
	// secondsIndex is where a broken-down time has its seconds, the only part with a fraction.
	secondsIndex = 5
	// formatBytesMax is the longest format that compiled code prints. A directive of six bytes can print 1 KiB.
	formatBytesMax = 4 << 10
	// nanosBelow is the number of seconds from which a float no longer holds nanoseconds: 97 days after 1970 began.
	nanosBelow = 1 << 23
)

func fromDate(_ *Machine, v any, _ []any) any {
	text, _ := v.(string)
	t, err := timeparse.Parse(text)
	if errors.Is(err, timeparse.ErrFormat) {
		return nil
	} else if err != nil {
		return err
	}
	return []any{epoch(t)}
}

func strptime(_ *Machine, v any, args []any) any {
	text, _ := v.(string)
	format, _ := args[0].(string)
	t, rest, err := timeparse.ParsePrefix(text, format, time.UTC, time.Now())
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
	return []any{partsOf(t.UTC())}
}

func breakDown(_ *Machine, v any, _ []any) any {
	f, ok := gojq.ToFloat64(v)
	t, exact := fromEpoch(f)
	if !ok || !exact {
		return nil
	}
	return []any{partsOf(t)}
}

func makeTime(_ *Machine, v any, _ []any) any {
	items, ok := v.([]any)
	var parts timeParts
	for i := 0; ok && i < min(len(items), len(parts)); i++ {
		parts[i], ok = gojq.ToFloat64(items[i])
	}
	t, usual := parts.time()
	if !ok || !usual {
		return nil
	}
	return []any{epoch(t)}
}

func formatSeconds(_ *Machine, v any, args []any) any {
	f, isNumber := gojq.ToFloat64(v)
	format, isText := args[0].(string)
	t, exact := fromEpoch(f)
	if !isNumber || !isText || !exact {
		return nil
	}
	return []any{timefmt.Format(t, format)}
}

func partsOf(t time.Time) []any {
	return []any{t.Year(), int(t.Month()) - 1, t.Day(), t.Hour(), t.Minute(), secondsOf(t), int(t.Weekday()), t.YearDay() - 1}
}

// secondsOf returns the seconds within the minute. A sum of whole and fraction would round twice, and give 1.1179999999999999 for 1.118.
func secondsOf(t time.Time) float64 { return (1e9*float64(t.Second()) + float64(t.Nanosecond())) / 1e9 }

// epoch returns the seconds since 1970. It cuts off the digits that a float would round, since .999999999 would become the next second.
func epoch(t time.Time) float64 {
	whole := float64(t.Unix())
	if math.Abs(whole) < nanosBelow {
		return float64(t.UnixNano()) / 1e9
	}
	return whole + float64(t.Nanosecond()/1e3)/1e6
}

// fromEpoch is the inverse of epoch. The float nearest to a time may lie just below it, so its last digits are rounded away: to
// microseconds, or to milliseconds if those give the same float.
func fromEpoch(f float64) (t time.Time, exact bool) {
	whole := math.Floor(f)
	nanos := math.Round((f - whole) * 1e9)
	if math.Abs(f) >= nanosBelow {
		millis := math.Round(nanos / 1e6)
		nanos = 1e3 * min(math.Round(nanos/1e3), 999_999)
		if whole+millis/1e3 == f {
			nanos = 1e6 * millis
		}
	}
	return time.Unix(int64(whole), int64(nanos)).UTC(), math.Abs(f) < exactMax
}

// timeParts are the numbers of a broken-down time.
type timeParts [8]float64

// time returns the time, unless a part is huge, or has a fraction and is not the seconds.
func (p *timeParts) time() (t time.Time, usual bool) {
	for i, part := range p {
		if !(math.Abs(part) < math.MaxInt32) || i != secondsIndex && part != math.Trunc(part) {
			return t, false
		}
	}
	seconds := math.Floor(p[secondsIndex])
	nanos := math.Round((p[secondsIndex] - seconds) * 1e9)
	return time.Date(int(p[0]), time.Month(p[1]+1), int(p[2]), int(p[3]), int(p[4]), int(seconds), int(nanos), time.UTC), true
}

// borrowed returns bytes as a string without a copy, for a function that does not keep it.
func borrowed(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// readDate is fromdate.
func readDate(m *Machine, text []byte) Value {
	t, err := timeparse.Parse(borrowed(text))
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
	t, rest, err := timeparse.ParsePrefix(borrowed(text), borrowed(format), time.UTC, now)
	if errors.Is(err, timeparse.ErrFormat) {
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
			b = append(appendFloat(b, secondsOf(t)), ',')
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
		return fromEpoch(f)
	}
	if v.Kind() != Array {
		return t, false
	}
	if bytes.Equal(v.text, m.lastTime.text) {
		return m.lastTime.time, true
	}
	var parts timeParts
	item, next := v.next(1)
	for i := 0; i < len(parts) && !item.none(); i++ {
		parts[i], ok = floatOf(item)
		if !ok {
			return t, false
		}
		item, next = v.next(next)
	}
	return parts.time()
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
