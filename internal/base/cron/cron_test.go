package cron

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

func TestNext(t *testing.T) {
	const layout = "2006-01-02T15:04Z07:00"
	for name, tt := range map[string]struct{ line, zone, times string }{ // times lists consecutive firing times.
		"skipped":         {"30 2 * * *", "Europe/Berlin", "2026-03-28T02:30+01:00 2026-03-29T03:00+02:00 2026-03-30T02:30+02:00"},
		"several skipped": {"*/20 2,3 * * *", "Europe/Berlin", "2026-03-29T01:59+01:00 2026-03-29T03:00+02:00 2026-03-29T03:20+02:00"},
		"repeated":        {"30 2 * * *", "Europe/Berlin", "2026-10-24T02:30+02:00 2026-10-25T02:30+02:00 2026-10-26T02:30+01:00"},
		"in the repeat":   {"30 1 * * *", "America/New_York", "2026-11-01T01:10-05:00 2026-11-02T01:30-05:00"},
		"every hour": {"0,30 * * * *", "Europe/Berlin",
			"2026-10-25T02:00+02:00 2026-10-25T02:30+02:00 2026-10-25T02:00+01:00 2026-10-25T02:30+01:00 2026-10-25T03:00+01:00"},
		"no midnight":    {"@daily", "America/Sao_Paulo", "2018-11-03T00:00-03:00 2018-11-04T01:00-02:00 2018-11-05T00:00-02:00"},
		"half an hour":   {"15 2 * * *", "Australia/Lord_Howe", "2026-10-03T02:15+10:30 2026-10-04T02:30+11:00 2026-10-05T02:15+11:00"},
		"skipped day":    {"0 9 * * *", "Pacific/Apia", "2011-12-29T09:00-10:00 2011-12-31T00:00+14:00 2011-12-31T09:00+14:00"},
		"leap days":      {"0 0 29 feb *", "", "2096-02-29T00:00Z 2104-02-29T00:00Z"},
		"Sunday as 7":    {"0 0 * * 6-7", "", "2026-01-03T00:00Z 2026-01-04T00:00Z 2026-01-10T00:00Z"},
		"day or weekday": {"0 0 6 * 7", "", "2026-01-01T00:00Z 2026-01-04T00:00Z 2026-01-06T00:00Z"},
		"every":          {"@every 90m", "", "2026-01-01T00:10Z 2026-01-01T01:30Z 2026-01-01T03:00Z"},
	} {
		times, err := Parse(tt.line, tt.zone)
		if err != nil {
			t.Fatal(name, err)
		}
		want := strings.Fields(tt.times)
		at, _ := time.Parse(layout, want[0])
		for _, next := range want[1:] {
			if at = times.Next(at).In(times.zone); at.Format(layout) != next {
				t.Errorf("%s: due at %v, want %s", name, at, next)
			}
		}
	}
}

func TestLatestAgreesWithRepeatedNext(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, line := range []string{"*/7 * * * *", "0-3 2 * * *", "@hourly", "@every 1s"} {
		times, _ := Parse(line, "Europe/Berlin")
		for range 30 {
			due := times.Next(time.Date(2026, 10, 24, 20, random.IntN(600), 0, 0, time.UTC))
			now, want := due.Add(time.Duration(random.Int64N(1<<(28+random.IntN(20))))), due
			for !times.Next(want).After(now) {
				want = times.Next(want)
			}
			if got := times.Latest(due, now); !got.Equal(want) {
				t.Errorf("%s from %v to %v: %v, want %v", line, due, now, got, want)
			}
		}
	}
}

func TestWarnings(t *testing.T) {
	for line, want := range map[string]string{
		"*/90 * * * *":       "the step of */90 is beyond its range of minutes, so that means only 0: for a period, write one such as @every 90m",
		"0 */36 * * *":       "*/36 is beyond its range of hours, so that means only 0",
		"0 0 */45 * *":       "range of days, so that means only 1",
		"0 0 1 */18 *":       "range of months",
		"0 0 * * */14":       "range of weekdays",
		"5,10-20/30 * * * *": "10-20/30 is beyond its range of minutes, so that means only 10",
		"0 0 * * mon-wed/5":  "means only 1",
		"50/15 * * * *":      "means only 50",
		"*-5 * * * *":        "*-5 is not a range, and means *",
		"0 0 */2 * 1":        "runs on each day that fits either the day or the weekday, whereas crontab needs both",
		"0 0 13 * */2":       "fits either",
		"0 0 */2,4 * 7":      "fits either",
		"0 0 1,* * mon":      "runs on each day that fits both the day and the weekday, whereas crontab needs either",

		"*/15 9-17/2 * */3 mon-fri": "",
		"*/59 */23 */30 */11 *":     "",
		"5/15 0 * * */2":            "",
		"0 0 1,15 * 5-7":            "",
		"0 0 1-31/2 * 1":            "",
		"0 0 */1 * 1":               "",
		"0 0 ? * mon":               "",
		"0 0 1,* * 0-6":             "",
		"@daily":                    "",
		"@every 90m":                "",
	} {
		if _, err := Parse(line, ""); err != nil {
			t.Fatal(err)
		}
		got := Warnings(line)
		if len(got) != min(len(want), 1) || !strings.Contains(strings.Join(got, ""), want) {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestZoneWarning(t *testing.T) {
	for _, c := range []struct {
		line, zone string
		warns      bool
	}{{"@every 24h", "Asia/Tokyo", true}, {"@every 24h", "UTC", false}, {"@every 24h", "", false}, {"@daily", "Asia/Tokyo", false}} {
		if got := ZoneWarning(c.line, c.zone); (got != "") != c.warns {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, line := range []string{"0 3 * * *", "*/5 1-3 29 2 mon-7", "@every 2s", "@weekly", "TZ=UTC", ", * * * *", "* * , , ,", "1/9223372036854775807 * * * *"} {
		f.Add(line, uint32(1792888200))
	}
	f.Fuzz(func(t *testing.T, line string, seconds uint32) {
		after := time.Unix(int64(seconds), 0)
		Warnings(line)
		if times, err := Parse(line, "Europe/Berlin"); err == nil && !times.Next(after).After(after) {
			t.Errorf("after %v comes %v", after, times.Next(after))
		}
	})
}
