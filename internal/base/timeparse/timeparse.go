// Package timeparse parses timestamps in the formats that logs and people use. No result depends on the machine's local
// time zone.
package timeparse

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
)

// maxFutureSkew is how far in the future a timestamp without a year may lie before it is assigned to the previous year.
// It allows for an unknown time zone and a wrong clock.
const maxFutureSkew = 48 * time.Hour

// ErrFormat is returned if a text does not match the format, or if the format has an unsupported directive.
var ErrFormat = errors.New("not a time such as 2026-10-01T12:00:00Z")

// Parse parses RFC 3339 and its common variants: a space instead of the T, a comma before the fraction, any notation
// for the zone, and omitted seconds or time of day. A time without a zone is in UTC.
func Parse(text string) (time.Time, error) { return ParseInLocation(text, time.UTC) }

// ParseInLocation is like Parse, but interprets a time without a zone in the given zone.
func ParseInLocation(text string, zone *time.Location) (time.Time, error) {
	// The standard library parses RFC 3339 faster than timeScanner does. But it allocates when it fails, so try it only on
	// text that is likely to have that format.
	if n := len(text); n >= len("2026-10-01T12:00:00Z") && text[10] == 'T' && (text[n-1] == 'Z' || text[n-3] == ':') {
		if t, err := time.ParseInLocation(time.RFC3339, text, time.UTC); err == nil {
			return t, nil
		}
	}
	// Require a four-digit year, which the directive %F does not do by itself.
	s := timeScanner{rest: text, failed: strings.IndexByte(text, '-') != len("2026")}
	s.scan("%F")
	if s.skipOneOf("Tt ") {
		s.scan("%R")
		if s.skipOneOf(":") {
			s.scan("%S")
		}
		// Accept up to two zones, because time.Time.String prints an offset and then a name, as in "+0200 CEST".
		for i := 0; i < 2 && s.rest != "" && s.zoneName == ""; i++ {
			s.scan(" %Z")
		}
	}
	if s.rest != "" {
		return time.Time{}, ErrFormat
	}
	return s.buildTime(zone, time.Time{})
}

// ParsePrefix parses the timestamp at the start of text by a strptime(3) format, and also returns the remaining text.
// zone applies if the timestamp has none. A date without a year gets the latest year that puts it no more than
// maxFutureSkew after now.
func ParsePrefix(text, format string, zone *time.Location, now time.Time) (t time.Time, rest string, err error) {
	s := timeScanner{rest: text}
	s.scan(format)
	t, err = s.buildTime(zone, now)
	return t, s.rest, err
}

// timeScanner consumes text according to a strptime format, and collects the components of the time.
type timeScanner struct {
	rest   string // the text that has not been consumed yet
	failed bool   // The text does not match the format.

	year, month, day, hour, minute, second, nanos int

	hasYear    bool
	meridiem   int            // 0 if absent, 1 for AM, 2 for PM
	offsetZone *time.Location // the zone given as a numeric offset; overrides zoneName
	zoneName   string         // the zone given as a name or an abbreviation
}

var (
	months   = strings.Fields("January February March April May June July August September October November December")
	weekdays = strings.Fields("Sunday Monday Tuesday Wednesday Thursday Friday Saturday")
	// shorthands maps the directives that abbreviate other formats to their expansions.
	shorthands = [256]string{
		'F': "%Y-%m-%d", 'T': "%H:%M:%S", 'X': "%H:%M:%S", 'R': "%H:%M", 'r': "%I:%M:%S %p", 'D': "%m/%d/%y", 'x': "%m/%d/%y",
		'v': "%d-%b-%Y", 'c': "%a %b %d %H:%M:%S %Y", '+': "%a %b %d %H:%M:%S %Z %Y", 't': " ", 'n': " ",
	}
)

func (s *timeScanner) scan(format string) { s.scanWithLookahead(format, "") }

// scanWithLookahead consumes text according to format. Some directives must know what follows them in the format. So if
// format is the expansion of a shorthand, followingFormat is the rest of the format that contained the shorthand.
func (s *timeScanner) scanWithLookahead(format, followingFormat string) {
	for i := 0; i < len(format) && !s.failed; i++ {
		switch {
		case format[i] == ' ':
			for s.skipOneOf(" \t") {
			}
		case format[i] != '%':
			s.failed = s.rest == "" || s.rest[0] != format[i]
			if !s.failed {
				s.rest = s.rest[1:]
			}
		default:
			after := format[i+1:]
			for after != "" && (after[0] == '-' || after[0] == '_' || after[0] == ':') { // These flags matter only for printing.
				after = after[1:]
			}
			if after == "" {
				s.failed = true
				return
			}
			i = len(format) - len(after)
			next := after[1:]
			next = cmp.Or(next, followingFormat)
			s.scanDirective(after[0], next)
		}
	}
}

// scanDirective consumes the text for one directive, such as 'Y' for %Y. next is the format that follows it.
func (s *timeScanner) scanDirective(code byte, next string) {
	switch code {
	case 'Y':
		s.year = s.scanNumber(4, 0, 9999)
		s.hasYear = true
	case 'y':
		s.year = 1969 + (s.scanNumber(2, 0, 99)+31)%100 // POSIX maps two-digit years to 1969 through 2068.
		s.hasYear = true
	case 'm':
		s.month = s.scanNumber(2, 1, 12)
	case 'b', 'B', 'h':
		s.month = s.scanName(months)
	case 'a', 'A':
		s.scanName(weekdays)
	case 'd', 'e':
		s.day = s.scanNumber(2, 1, 31)
	case 'H', 'k':
		s.hour = s.scanNumber(2, 0, 23)
	case 'I', 'l':
		s.hour = s.scanNumber(2, 1, 12) % 12
	case 'p', 'P':
		s.meridiem = s.scanName([]string{"AM", "PM"})
	case 'M':
		s.minute = s.scanNumber(2, 0, 59)
	case 'S':
		s.second = s.scanNumber(2, 0, 60)
		// Accept a fraction after the seconds, unless the format itself expects the separator.
		if len(s.rest) > 1 && isDigit(s.rest[1]) && !strings.HasPrefix(next, s.rest[:1]) && s.skipOneOf(".,") {
			s.scanFraction()
		}
	case 'f', 'N', 'L':
		s.scanFraction()
	case 'z', 'Z':
		s.scanZone(next)
	default:
		s.failed = shorthands[code] == ""
		s.scanWithLookahead(shorthands[code], next)
	}
}

func isDigit(c byte) bool { return c-'0' <= 9 }

// skipOneOf consumes the next byte if it is in set, and reports whether it did.
func (s *timeScanner) skipOneOf(set string) bool {
	for i := 0; i < len(set) && s.rest != ""; i++ {
		if s.rest[0] == set[i] {
			s.rest = s.rest[1:]
			return true
		}
	}
	return false
}

// scanNumber consumes a number of up to maxDigits digits, which may be padded with a space, and checks its range.
func (s *timeScanner) scanNumber(maxDigits, minValue, maxValue int) (n int) {
	rest, i := strings.TrimPrefix(s.rest, " "), 0
	for ; i < maxDigits && i < len(rest) && isDigit(rest[i]); i++ {
		n = 10*n + int(rest[i]-'0')
	}
	s.rest = rest[i:]
	s.failed = s.failed || i == 0 || n < minValue || n > maxValue
	return n
}

// scanFraction consumes a fraction of a second with any number of digits, and keeps the first nine.
func (s *timeScanner) scanFraction() {
	s.failed = s.rest == "" || !isDigit(s.rest[0])
	s.nanos = 0
	for unit := int(1e8); s.rest != "" && isDigit(s.rest[0]); unit /= 10 {
		s.nanos += unit * int(s.rest[0]-'0')
		s.rest = s.rest[1:]
	}
}

// scanName consumes one of names, or its three-letter abbreviation, ignoring case. It returns the name's 1-based index.
func (s *timeScanner) scanName(names []string) int {
	for i, name := range names {
		for _, n := range [...]int{len(name), min(3, len(name))} {
			if len(s.rest) >= n && s.rest[0]&^0x20 == name[0] && strings.EqualFold(s.rest[:n], name[:n]) { // &^0x20 converts a letter to upper case.
				s.rest = s.rest[n:]
				return i + 1
			}
		}
	}
	s.failed = true
	return 0
}

// buildTime combines the collected components. zone applies if the text had none, and now is used to infer a missing
// year.
func (s *timeScanner) buildTime(zone *time.Location, now time.Time) (time.Time, error) {
	switch {
	case s.failed:
		return time.Time{}, ErrFormat
	case s.offsetZone != nil:
		zone = s.offsetZone
	case s.zoneName != "":
		if zone = LookupZone(s.zoneName); zone == nil {
			return time.Time{}, fmt.Errorf("the time zone %.40q is unknown or ambiguous: replace it by an offset, or a name such as Asia/Kolkata", s.zoneName)
		}
	}
	if s.meridiem > 0 && s.hour < 12 {
		s.hour += 12 * (s.meridiem - 1)
	}
	minYear, maxYear := s.year, s.year
	inferYear := !s.hasYear && s.month > 0
	if inferYear {
		maxYear = now.UTC().Year() + 1
		// Search back far enough to find a year for February 29. Leap years are at most eight years apart.
		minYear = maxYear - 9
	} else if !s.hasYear {
		minYear, maxYear = 1900, 1900 // as in strptime(3)
	}
	month, day := time.Month(max(s.month, 1)), max(s.day, 1)
	for year := maxYear; year >= minYear; year-- {
		t := time.Date(year, month, day, s.hour, s.minute, s.second, s.nanos, zone)
		exists := day <= 28 || time.Date(year, month, day, 0, 0, 0, 0, time.UTC).Day() == day
		if exists && (!inferYear || t.Sub(now) <= maxFutureSkew) {
			return t, nil
		}
	}
	return time.Time{}, ErrFormat
}
