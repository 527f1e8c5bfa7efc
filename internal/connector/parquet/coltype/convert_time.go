package coltype

// This file converts dates, times and intervals into the values of Parquet columns. It accepts everything that a Parquet
// or Postgres tap writes for them, which includes years before 1 and after 9999, and infinity. It does no I/O.

import (
	"encoding/binary"
	"math"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/timeparse"
)

// maxYearDigits is enough for a timestamp of 64 bits in milliseconds.
const maxYearDigits = 9

// A timeScanner consumes the parts of a date or a time.
type timeScanner struct {
	rest      []byte
	hasFailed bool
}

// skip consumes token if it is next, and reports whether it was.
func (s *timeScanner) skip(token string) bool {
	if len(s.rest) < len(token) || string(s.rest[:len(token)]) != token {
		return false
	}
	s.rest = s.rest[len(token):]
	return true
}

// number consumes a separator, which may be empty, and then a number with minDigits to maxDigits digits.
func (s *timeScanner) number(separator string, minDigits, maxDigits int) (n, digits int) {
	hasSeparator := s.skip(separator)
	for ; digits < min(maxDigits, len(s.rest)) && s.rest[digits]-'0' <= 9; digits++ {
		n = 10*n + int(s.rest[digits]-'0')
	}
	s.rest, s.hasFailed = s.rest[digits:], s.hasFailed || !hasSeparator || digits < minDigits
	return n, digits
}

// timeOfDay consumes HH:MM:SS and an optional fraction. The hours may have up to maxHourDigits digits.
func (s *timeScanner) timeOfDay(maxHourDigits int) time.Duration {
	hours, _ := s.number("", 2, maxHourDigits)
	minutes, _ := s.number(":", 2, 2)
	seconds, _ := s.number(":", 2, 2)
	s.hasFailed = s.hasFailed || minutes > 59 || seconds > 59
	d := time.Duration(3600*hours+60*minutes+seconds) * time.Second
	if s.skip(".") {
		fraction, digits := s.number("", 1, 9)
		d += time.Duration(fraction) * time.Duration(math.Pow10(9-digits))
	}
	return d
}

// offset consumes an offset from UTC, if there is one.
func (s *timeScanner) offset() (offset time.Duration) {
	isWest := s.skip("-")
	if !isWest && !s.skip("+") {
		s.skip("Z")
		return 0
	}
	hours, _ := s.number("", 2, 2)
	offset = time.Duration(hours) * time.Hour
	for unit := time.Minute; unit >= time.Second && s.skip(":"); unit /= 60 {
		n, _ := s.number("", 2, 2)
		offset, s.hasFailed = offset+time.Duration(n)*unit, s.hasFailed || n > 59
	}
	if s.hasFailed = s.hasFailed || hours > 23; isWest {
		return -offset
	}
	return offset
}

func (s *timeScanner) isComplete() bool { return !s.hasFailed && len(s.rest) == 0 }

// parseTapTime parses a date in the spelling of a tap. If allowsTime is set, a time of day and an offset may follow.
func parseTapTime(text []byte, allowsTime bool) (_ time.Time, ok bool) {
	s := timeScanner{rest: text}
	year, _ := s.number("", 4, maxYearDigits)
	month, _ := s.number("-", 2, 2)
	day, _ := s.number("-", 2, 2)
	isBC := s.skip(" (BC)") || s.skip(" BC")
	var clock, offset time.Duration
	if allowsTime && (s.skip(" ") || s.skip("T")) {
		clock = s.timeOfDay(2)
		offset = s.offset()
		isBC = isBC || s.skip(" BC")
	}
	if isBC {
		year = 1 - year
	}
	date := time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC)
	isRealDay := month >= 1 && month <= 12 && day >= 1 && (day <= 28 || date.Day() == day)
	return date.Add(clock - offset), s.isComplete() && isRealDay && clock < 24*time.Hour
}

// parseTimestamp is parseTapTime, but also accepts the other usual formats.
func parseTimestamp(text []byte) (_ time.Time, ok bool) {
	if t, ok := parseTapTime(text, true); ok {
		return t, true
	}
	t, err := timeparse.Parse(string(text))
	return t, err == nil
}

// infinitySign returns 1 or -1 for the spelling of an infinite time, and otherwise 0.
func infinitySign(text []byte) int64 {
	switch string(text) {
	case "infinity":
		return 1
	case "-infinity":
		return -1
	}
	return 0
}

func appendDateValue(dst, text []byte) (_ []byte, fits bool) {
	if sign := infinitySign(text); sign != 0 {
		return binary.LittleEndian.AppendUint32(dst, uint32(sign*math.MaxInt32)), true
	}
	t, ok := parseTapTime(text, false)
	days := t.Unix() / secondsPerDay
	return binary.LittleEndian.AppendUint32(dst, uint32(days)), ok && days == int64(int32(days))
}

// appendTimestampValue appends a timestamp. Digits beyond the column's unit fit only if mayTruncate is set.
func (s *Field) appendTimestampValue(dst, text []byte, mayTruncate bool) (_ []byte, fits bool) {
	if sign := infinitySign(text); sign != 0 {
		return binary.LittleEndian.AppendUint64(dst, uint64(sign*math.MaxInt64)), true
	}
	t, ok := parseTimestamp(text)
	tick := int64(s.Tick())
	perSecond, fraction := int64(time.Second)/tick, int64(t.Nanosecond())/tick
	ticks := t.Unix()*perSecond + fraction
	seconds := ticks / perSecond // After an overflow, this does not lead back to t.
	if ticks%perSecond < 0 {
		seconds--
	}
	isExact := fraction*tick == int64(t.Nanosecond())
	return binary.LittleEndian.AppendUint64(dst, uint64(ticks)), ok && seconds == t.Unix() && (isExact || mayTruncate)
}

// appendInt96Value is the inverse of appendInt96.
func appendInt96Value(dst, text []byte) (_ []byte, fits bool) {
	t, ok := parseTimestamp(text)
	seconds := (t.Unix()%secondsPerDay + secondsPerDay) % secondsPerDay
	day := (t.Unix()-seconds)/secondsPerDay + julianEpoch
	dst = binary.LittleEndian.AppendUint64(dst, uint64(seconds*int64(time.Second)+int64(t.Nanosecond())))
	return binary.LittleEndian.AppendUint32(dst, uint32(day)), ok && day == int64(int32(day))
}

// appendTimeValue is like appendTimestampValue, for a time of day.
func (s *Field) appendTimeValue(dst, text []byte, mayTruncate bool) (_ []byte, fits bool) {
	scanner := timeScanner{rest: text}
	clock := scanner.timeOfDay(2)
	isUTC := scanner.offset() == 0
	fits = isUTC && scanner.isComplete() && clock <= 24*time.Hour && (clock%s.Tick() == 0 || mayTruncate)
	if s.Tick() == time.Millisecond {
		return binary.LittleEndian.AppendUint32(dst, uint32(clock/s.Tick())), fits
	}
	return binary.LittleEndian.AppendUint64(dst, uint64(clock/s.Tick())), fits
}

// appendIntervalValue is the inverse of appendInterval.
func appendIntervalValue(dst []byte, text string) (_ []byte, fits bool) {
	const maxHourDigits = 4 // 2^32 milliseconds are 1193 hours.
	words := strings.Fields(text)
	if len(words) == 0 {
		return dst, false
	}
	var counts [3]int64
	for i, unit := range [...]string{"year", "month", "day"} {
		if len(words) >= 2 && strings.TrimSuffix(words[1], "s") == unit {
			n, err := strconv.ParseInt(words[0], 10, 32)
			if err != nil {
				return dst, false
			}
			counts[i], words = n, words[2:]
		}
	}
	var clock time.Duration
	scanner := timeScanner{rest: []byte(strings.Join(words, " "))}
	if len(words) > 0 {
		clock = scanner.timeOfDay(maxHourDigits)
	}
	months := 12*counts[0] + counts[1]
	for _, n := range [...]int64{months, counts[2], clock.Milliseconds()} {
		dst = binary.LittleEndian.AppendUint32(dst, uint32(n))
	}
	return dst, scanner.isComplete() && months == int64(int32(months)) && clock%time.Millisecond == 0 && clock.Milliseconds() <= math.MaxUint32
}

// AppendTicksAsInt96 appends a timestamp, which counts ticks since 1970, as the nanoseconds of a day and the number of that day.
func AppendTicksAsInt96(dst []byte, ticks int64, tick time.Duration) []byte {
	ticksPerDay := int64(24 * time.Hour / tick)
	day, rest := ticks/ticksPerDay, ticks%ticksPerDay
	if rest < 0 {
		day, rest = day-1, rest+ticksPerDay
	}
	return binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint64(dst, uint64(rest*int64(tick))), uint32(day+julianEpoch))
}

// AppendInt96AsNanos converts the nanoseconds of a day and the number of that day. Only the years 1678 to 2261 fit.
func AppendInt96AsNanos(dst, value []byte) (_ []byte, fits bool) {
	t := decodeInt96(value)
	return binary.LittleEndian.AppendUint64(dst, uint64(t.UnixNano())), time.Unix(0, t.UnixNano()).Equal(t)
}
