package aggregate

import (
	"fmt"
	"math/big"
	"time"

	"weir/internal/base/timeparse"
	"weir/internal/step/jq"
)

// Times are microseconds since 1970. Nanoseconds would end in 2262, and logs do have the year 9999.
const (
	timeScale = 6 // decimal places of a second
	second    = int64(1e6)
	hour      = 3600 * second
	day       = 24 * hour

	timeMin = -719162 * day // the start of the year 1
	timeEnd = 2932897 * day // the end of the year 9999
)

// ParseEventTime reads RFC 3339 or seconds since 1970, and returns microseconds since 1970, rounded down. zone is that of a text without
// one; nil is UTC. The error is a phrase that begins with "got".
func ParseEventTime(v jq.Value, zone *time.Location) (int64, error) {
	const needs = "but needs a time such as 2026-10-01T12:00:00Z, or a number of seconds since 1970"
	switch v.Kind() {
	case jq.Null:
		return 0, fmt.Errorf("got null, %s", needs)
	case jq.Number:
		if t, ok := readSeconds(v.RawJSON()); ok {
			return t, nil
		}
		return 0, fmt.Errorf("got the number %s, which as seconds since 1970 is not in the years 1 to 9999: divide milliseconds by 1000", shown(v))
	case jq.String:
		if t, ok := readUsualTime(v.RawJSON()); ok {
			return t, nil
		}
		if zone == nil {
			zone = time.UTC
		}
		if t, err := timeparse.ParseInLocation(string(v.AppendText(make([]byte, 0, 64))), zone); err == nil {
			return t.UnixMicro(), nil
		}
	}
	return 0, fmt.Errorf("got the %s %s, %s", v.Kind(), shown(v), needs)
}

func readSeconds(text []byte) (t int64, ok bool) {
	d, ok := parseDecimal(text, digitsMax)
	switch {
	case !ok:
	case d.scale <= timeScale:
		t, ok = d.smallAt(timeScale)
	case d.large == nil && d.scale < len(powers):
		t = floorDiv(d.small, powers[d.scale-timeScale])
	default:
		var c calculator
		n := new(big.Int).Div(c.largeAt(&c.x, d, d.scale), largePowers()[d.scale-timeScale])
		t, ok = n.Int64(), n.IsInt64()
	}
	return t, ok && timeMin <= t && t < timeEnd
}

// daysBefore has the days of a common year before each month, and those of the whole year.
var daysBefore = [...]uint32{0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365}

// readUsualTime reads a JSON string of RFC 3339, several times as fast as package time. It leaves all odd cases to that, such as the
// 29th of February.
func readUsualTime(s []byte) (t int64, ok bool) {
	if len(s) < len(`"2026-10-01T12:00:00Z"`) || s[5] != '-' || s[8] != '-' || s[11] != 'T' || s[14] != ':' || s[17] != ':' {
		return 0, false
	}
	// These count from 0. A 00 wraps around, and is refused as too large.
	year := 100*twoDigits(s[1], s[2]) + twoDigits(s[3], s[4]) - 1
	month := twoDigits(s[6], s[7]) - 1
	date := twoDigits(s[9], s[10]) - 1
	hours := twoDigits(s[12], s[13])
	minutes := twoDigits(s[15], s[16])
	seconds := twoDigits(s[18], s[19])
	if year >= 9999 || month >= 12 || date >= daysBefore[month+1]-daysBefore[month] || hours >= 24 || minutes >= 60 || seconds >= 60 {
		return 0, false
	}
	februaries := year // that have passed
	if month >= 2 {
		februaries++
	}
	days := 365*year + februaries/4 - februaries/100 + februaries/400 + daysBefore[month] + date
	t = timeMin + int64(days)*day + int64(3600*hours+60*minutes+seconds)*second

	s = s[20:]
	if s[0] == '.' && s[1]-'0' <= 9 {
		i := 1
		for ; s[i]-'0' <= 9; i++ { // The closing quote ends this at the latest.
			if i <= timeScale {
				t += int64(s[i]-'0') * powers[timeScale-i]
			}
		}
		s = s[i:]
	}
	if len(s) != len(`+01:00"`) {
		return t, string(s) == `Z"`
	}
	hours, minutes = twoDigits(s[1], s[2]), twoDigits(s[4], s[5])
	east := int64(3600*hours+60*minutes) * second
	if s[0] == '-' {
		east = -east
	}
	return t - east, (s[0] == '+' || s[0] == '-') && s[3] == ':' && hours < 24 && minutes < 60
}

// twoDigits returns the value of two digits. For other bytes it returns more than any part of a time can be.
func twoDigits(tens, ones byte) uint32 {
	if tens-'0' > 9 || ones-'0' > 9 {
		return 1 << 16
	}
	return 10*uint32(tens-'0') + uint32(ones-'0')
}

// floorDiv divides by a positive number, and rounds down.
func floorDiv(a, b int64) int64 {
	if a%b < 0 {
		return a/b - 1
	}
	return a / b
}
