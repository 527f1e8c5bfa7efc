package timeparse

import (
	"strings"
	"testing"
	"time"
)

var now = time.Date(2027, 1, 1, 0, 0, 5, 0, time.UTC)

// Cases with a format test ParsePrefix, and the others test Parse.
var parseCases = []struct{ text, format, want string }{
	{"2026-03-01T14:00:02.123456789123+02:00", "", "2026-03-01T12:00:02.123456789Z"},
	{"2026-03-01 14:00:02,5 +0530 IST", "", "2026-03-01T08:30:02.5Z"},
	{"2026-07-01 14:00 Europe/Berlin", "", "2026-07-01T12:00:00Z"},
	{"2026-03-01t14:00:02z", "", "2026-03-01T14:00:02Z"},
	{"2026-03-01 14:00:02-03", "", "2026-03-01T17:00:02Z"},
	{"2026-03-01 14:00:02 GMT+2", "", "2026-03-01T12:00:02Z"},
	{"2026-03-01", "", "2026-03-01T00:00:00Z"},
	{"01-03-26", "", "not a time"},
	{"2026-02-30", "", "not a time"},
	{"2026-03-01 02:00:02 PM UTC", "", "not a time"},
	{"2026-03-01 14:00:02 IST", "", `"IST" is unknown or ambiguous`},
	{"2026-03-01 14:00:02 Local", "", "unknown"},
	{"Mar  1 12:00:00.25", "%b %d %T", "2026-03-01T12:00:00.25Z"},
	{"Dec 31 23:59:59", "%b %d %T", "2026-12-31T23:59:59Z"},
	{"Jan  1 09:00:00", "%b %e %T", "2027-01-01T09:00:00Z"},
	{"Feb 29", "%b %d", "2024-02-29T00:00:00Z"},
	{"12:00:01,123456789", "%T,%f", "1900-01-01T12:00:01.123456789Z"},
	{"Wed Jul  1 14:00:00 CEST 2026", "%+", "2026-07-01T12:00:00Z"},
	{"1 march 69 12:30 am PST", "%-d %b %y %I:%M %p %Z", "1969-03-01T08:30:00Z"},
	{"2026 GMT-0100", "%Y %Z%z", "2026-01-01T01:00:00Z"},
	{"2026 10", "%Y %U", "not a time"},
}

func TestParseCommonFormats(t *testing.T) {
	for _, c := range parseCases {
		at, rest, err := ParsePrefix(c.text, c.format, time.UTC, now)
		if c.format == "" {
			rest = ""
			at, err = Parse(c.text)
		}
		if got := at.UTC().Format(time.RFC3339Nano) + rest; err == nil && got != c.want || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q by %q: got %s, %v; want %s", c.text, c.format, got, err, c.want)
		}
	}
}

func FuzzCut(f *testing.F) {
	for _, c := range parseCases {
		f.Add(c.text, c.format)
	}
	f.Fuzz(func(t *testing.T, text, format string) {
		if _, rest, _ := ParsePrefix(text, format, time.UTC, now); !strings.HasSuffix(text, rest) {
			t.Errorf("the rest is %q", rest)
		}
		if at, err := Parse(text); err == nil && at.Year() > 10000 {
			t.Errorf("the time is %v", at)
		}
	})
}
