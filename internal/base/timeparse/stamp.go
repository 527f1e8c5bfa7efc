// Package timeparse reads times as logs and people write them. No result depends on the machine's time zone.
package timeparse

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
)

// aheadMax is how far in the future a time without a year may be. It allows for an unknown zone and a wrong clock.
const aheadMax = 48 * time.Hour

// ErrFormat says that a text does not fit the format, or that the format has a directive that this package lacks.
var ErrFormat = errors.New("not a time such as 2026-10-01T12:00:00Z")

// Parse reads RFC 3339 and its neighbours: a blank for the T, a comma before the fraction, any form of zone, and no seconds or no time
// of day. A time without a zone is in UTC.
func Parse(text string) (time.Time, error) { return ParseInLocation(text, time.UTC) }

// ParseInLocation is Read with another zone for times that have none.
func ParseInLocation(text string, zone *time.Location) (time.Time, error) {
	// Package time is faster, but its errors allocate.
	if n := len(text); n >= len("2026-10-01T12:00:00Z") && text[10] == 'T' && (text[n-1] == 'Z' || text[n-3] == ':') {
		if t, err := time.ParseInLocation(time.RFC3339, text, time.UTC); err == nil {
			return t, nil
		}
	}
	s := scanner{rest: text, bad: strings.IndexByte(text, '-') != len("2026")}
	s.scan("%F")
	if s.skip("Tt ") {
		s.scan("%R")
		if s.skip(":") {
			s.scan("%S")
		}
		for i := 0; i < 2 && s.rest != "" && s.name == ""; i++ { // Go prints both an offset and a name.
			s.scan(" %Z")
		}
	}
	if s.rest != "" {
		return time.Time{}, ErrFormat
	}
	return s.time(zone, time.Time{})
}

// ParsePrefix reads a time from the start of a text, by a format of strptime(3). zone is that of a time without one. A date without a year is
// the latest such date that is not well after now.
func ParsePrefix(text, format string, zone *time.Location, now time.Time) (t time.Time, rest string, err error) {
	s := scanner{rest: text}
	s.scan(format)
	t, err = s.time(zone, now)
	return t, s.rest, err
}

// scanner collects the parts of a time.
type scanner struct {
	rest string
	bad  bool // The text does not fit.

	year, month, day, hour, minute, second, nanos int

	hasYear bool
	half    int            // 1 is AM, and 2 is PM.
	offset  *time.Location // It overrides name.
	name    string         // of a zone
}

var (
	months   = strings.Fields("January February March April May June July August September October November December")
	weekdays = strings.Fields("Sunday Monday Tuesday Wednesday Thursday Friday Saturday")
	// shorthands are the directives that stand for others.
	shorthands = [256]string{
		'F': "%Y-%m-%d", 'T': "%H:%M:%S", 'X': "%H:%M:%S", 'R': "%H:%M", 'r': "%I:%M:%S %p", 'D': "%m/%d/%y", 'x': "%m/%d/%y",
		'v': "%d-%b-%Y", 'c': "%a %b %d %H:%M:%S %Y", '+': "%a %b %d %H:%M:%S %Z %Y", 't': " ", 'n': " ",
	}
)

func (s *scanner) scan(format string) { s.scanBefore(format, "") }

// scanBefore reads by a format. If that is the meaning of a shorthand, outer is what follows the shorthand.
func (s *scanner) scanBefore(format, outer string) {
	for i := 0; i < len(format) && !s.bad; i++ {
		switch {
		case format[i] == ' ':
			for s.skip(" \t") {
			}
		case format[i] != '%':
			s.bad = s.rest == "" || s.rest[0] != format[i]
			if !s.bad {
				s.rest = s.rest[1:]
			}
		default:
			after := format[i+1:]
			for after != "" && (after[0] == '-' || after[0] == '_' || after[0] == ':') { // These flags matter only for printing.
				after = after[1:]
			}
			if after == "" {
				s.bad = true
				return
			}
			i = len(format) - len(after)
			next := after[1:]
			next = cmp.Or(next, outer)
			s.directive(after[0], next)
		}
	}
}

// directive reads one part. next is the format that follows.
func (s *scanner) directive(letter byte, next string) {
	switch letter {
	case 'Y':
		s.year = s.number(4, 0, 9999)
		s.hasYear = true
	case 'y':
		s.year = 1969 + (s.number(2, 0, 99)+31)%100 // POSIX has the years from 1969 to 2068.
		s.hasYear = true
	case 'm':
		s.month = s.number(2, 1, 12)
	case 'b', 'B', 'h':
		s.month = s.word(months)
	case 'a', 'A':
		s.word(weekdays)
	case 'd', 'e':
		s.day = s.number(2, 1, 31)
	case 'H', 'k':
		s.hour = s.number(2, 0, 23)
	case 'I', 'l':
		s.hour = s.number(2, 1, 12) % 12
	case 'p', 'P':
		s.half = s.word([]string{"AM", "PM"})
	case 'M':
		s.minute = s.number(2, 0, 59)
	case 'S':
		s.second = s.number(2, 0, 60)
		if len(s.rest) > 1 && isDigit(s.rest[1]) && !strings.HasPrefix(next, s.rest[:1]) && s.skip(".,") {
			s.fraction()
		}
	case 'f', 'N', 'L':
		s.fraction()
	case 'z', 'Z':
		s.zone(next)
	default:
		s.bad = shorthands[letter] == ""
		s.scanBefore(shorthands[letter], next)
	}
}

func isDigit(c byte) bool { return c-'0' <= 9 }

// skip passes over one of some bytes, and reports whether it was there.
func (s *scanner) skip(bytes string) bool {
	for i := 0; i < len(bytes) && s.rest != ""; i++ {
		if s.rest[0] == bytes[i] {
			s.rest = s.rest[1:]
			return true
		}
	}
	return false
}

// number reads up to so many digits, which may be padded with a blank.
func (s *scanner) number(digits, least, most int) (n int) {
	rest, i := strings.TrimPrefix(s.rest, " "), 0
	for ; i < digits && i < len(rest) && isDigit(rest[i]); i++ {
		n = 10*n + int(rest[i]-'0')
	}
	s.rest = rest[i:]
	s.bad = s.bad || i == 0 || n < least || n > most
	return n
}

// fraction reads any number of digits, and keeps nine.
func (s *scanner) fraction() {
	s.bad = s.rest == "" || !isDigit(s.rest[0])
	s.nanos = 0
	for unit := int(1e8); s.rest != "" && isDigit(s.rest[0]); unit /= 10 {
		s.nanos += unit * int(s.rest[0]-'0')
		s.rest = s.rest[1:]
	}
}

// word reads one of some words, or its first three letters, and returns its number from 1.
func (s *scanner) word(words []string) int {
	for i, word := range words {
		for _, n := range [...]int{len(word), min(3, len(word))} {
			if len(s.rest) >= n && s.rest[0]&^0x20 == word[0] && strings.EqualFold(s.rest[:n], word[:n]) {
				s.rest = s.rest[n:]
				return i + 1
			}
		}
	}
	s.bad = true
	return 0
}

// time puts the parts together.
func (s *scanner) time(zone *time.Location, now time.Time) (time.Time, error) {
	switch {
	case s.bad:
		return time.Time{}, ErrFormat
	case s.offset != nil:
		zone = s.offset
	case s.name != "":
		if zone = LookupZone(s.name); zone == nil {
			return time.Time{}, fmt.Errorf("the time zone %.40q is unknown or ambiguous: replace it by an offset, or a name such as Asia/Kolkata", s.name)
		}
	}
	if s.half > 0 && s.hour < 12 {
		s.hour += 12 * (s.half - 1)
	}
	first, last := s.year, s.year
	guess := !s.hasYear && s.month > 0
	if guess {
		last = now.UTC().Year() + 1
		first = last - 9 // Leap years are at most eight years apart.
	} else if !s.hasYear {
		first, last = 1900, 1900 // as in strptime(3)
	}
	month, day := time.Month(max(s.month, 1)), max(s.day, 1)
	for year := last; year >= first; year-- {
		t := time.Date(year, month, day, s.hour, s.minute, s.second, s.nanos, zone)
		exists := day <= 28 || time.Date(year, month, day, 0, 0, 0, 0, time.UTC).Day() == day
		if exists && (!guess || t.Sub(now) <= aheadMax) {
			return t, nil
		}
	}
	return time.Time{}, ErrFormat
}
