package aggregate

import (
	"fmt"
	"math/big"
	"time"

	"weir/internal/base/timeparse"
	"weir/internal/expr/jq"
)

// Event times are microseconds since the Unix epoch. Nanoseconds would overflow in 2262, and real logs do contain the
// year 9999.
const (
	fractionDigits  = 6 // decimal places of a second
	microsPerSecond = int64(1e6)
	microsPerHour   = 3600 * microsPerSecond
	microsPerDay    = 24 * microsPerHour

	minTime          = -719162 * microsPerDay // the start of the year 1
	maxTimeExclusive = 2932897 * microsPerDay // the end of the year 9999
)

// ParseEventTime converts the time of a line to microseconds since the Unix epoch, rounded down. v is an RFC 3339
// string or a number of seconds since the epoch. zone applies to a string without a time zone; nil means UTC. The error
// text is a phrase that starts with "got", to which the caller adds a subject.
func ParseEventTime(v jq.Value, zone *time.Location) (int64, error) {
	const expectation = "but needs a time such as 2026-10-01T12:00:00Z, or a number of seconds since 1970"
	switch v.Kind() {
	case jq.Null:
		return 0, fmt.Errorf("got null, %s", expectation)
	case jq.Number:
		if t, ok := parseUnixSeconds(v.RawJSON()); ok {
			return t, nil
		}
		return 0, fmt.Errorf("got the number %s, which as seconds since 1970 is not in the years 1 to 9999: divide milliseconds by 1000", excerpt(v))
	case jq.String:
		if t, ok := parseRFC3339Fast(v.RawJSON()); ok {
			return t, nil
		}
		if zone == nil {
			zone = time.UTC
		}
		if t, err := timeparse.ParseInLocation(string(v.AppendText(make([]byte, 0, 64))), zone); err == nil {
			return t.UnixMicro(), nil
		}
	}
	return 0, fmt.Errorf("got the %s %s, %s", v.Kind(), excerpt(v), expectation)
}

// parseUnixSeconds converts a JSON number of seconds since the Unix epoch to microseconds, rounded down. It reports
// false unless the time is in the years 1 to 9999.
func parseUnixSeconds(text []byte) (t int64, ok bool) {
	// Parse the number exactly, as an integer coefficient divided by 10^d.scale. The coefficient is the big.Int d.large or,
	// if that is nil, the int64 d.small. The cases below multiply or divide it by a power of ten to get microseconds.
	d, ok := parseDecimal(text, maxDigits)
	switch {
	case !ok:
	case d.scale <= fractionDigits:
		t, ok = d.smallAtScale(fractionDigits) // fails if the result does not fit in an int64
	case d.large == nil && d.scale < len(powersOfTen):
		t = FloorDiv(d.small, powersOfTen[d.scale-fractionDigits])
	default:
		var c calculator // only provides scratch space for big.Int arithmetic
		// At d's own scale, largeAtScale simply returns the coefficient as a big.Int.
		n := new(big.Int).Div(c.largeAtScale(&c.x, d, d.scale), bigPowersOfTen()[d.scale-fractionDigits])
		t, ok = n.Int64(), n.IsInt64()
	}
	return t, ok && minTime <= t && t < maxTimeExclusive
}

// daysBeforeMonth has the number of days before each month in a non-leap year, followed by the days of the entire year.
var daysBeforeMonth = [...]uint32{0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365}

// parseRFC3339Fast parses a quoted RFC 3339 time, several times faster than package time. It reports false for all
// unusual cases, such as February 29, which the caller leaves to the general parser.
//
// Without it, a run that counts short lines by the minute takes 1.4 times as long.
func parseRFC3339Fast(s []byte) (t int64, ok bool) {
	if len(s) < len(`"2026-10-01T12:00:00Z"`) || s[5] != '-' || s[8] != '-' || s[11] != 'T' || s[14] != ':' || s[17] != ':' {
		return 0, false
	}
	// year, month and day are zero-based. An input of 00 wraps around, and is rejected as too large.
	year := 100*twoDigits(s[1], s[2]) + twoDigits(s[3], s[4]) - 1
	month := twoDigits(s[6], s[7]) - 1
	day := twoDigits(s[9], s[10]) - 1
	hours := twoDigits(s[12], s[13])
	minutes := twoDigits(s[15], s[16])
	seconds := twoDigits(s[18], s[19])
	if year >= 9999 || month >= 12 || day >= daysBeforeMonth[month+1]-daysBeforeMonth[month] || hours >= 24 || minutes >= 60 || seconds >= 60 {
		return 0, false
	}
	// Count the Februaries that have ended. The leap days so far follow from that count by the rule of 4, 100 and 400 years.
	februaries := year
	if month >= 2 {
		februaries++
	}
	days := 365*year + februaries/4 - februaries/100 + februaries/400 + daysBeforeMonth[month] + day
	t = minTime + int64(days)*microsPerDay + int64(3600*hours+60*minutes+seconds)*microsPerSecond

	s = s[20:]
	if s[0] == '.' && s[1]-'0' <= 9 {
		i := 1
		for ; s[i]-'0' <= 9; i++ { // The closing quote ends the loop at the latest.
			if i <= fractionDigits {
				t += int64(s[i]-'0') * powersOfTen[fractionDigits-i]
			}
		}
		s = s[i:]
	}
	if len(s) != len(`+01:00"`) {
		return t, string(s) == `Z"`
	}
	hours, minutes = twoDigits(s[1], s[2]), twoDigits(s[4], s[5])
	utcOffset := int64(3600*hours+60*minutes) * microsPerSecond
	if s[0] == '-' {
		utcOffset = -utcOffset
	}
	return t - utcOffset, (s[0] == '+' || s[0] == '-') && s[3] == ':' && hours < 24 && minutes < 60
}

// twoDigits returns the value of two ASCII digits. For other bytes, it returns a value that is too large for any
// component of a time.
func twoDigits(tens, ones byte) uint32 {
	if tens-'0' > 9 || ones-'0' > 9 {
		return 1 << 16
	}
	return 10*uint32(tens-'0') + uint32(ones-'0')
}

// FloorDiv divides by a positive number, and rounds down.
func FloorDiv(a, b int64) int64 {
	if a%b < 0 {
		return a/b - 1
	}
	return a / b
}
