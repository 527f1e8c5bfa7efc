package timeparse

import (
	"testing"
	"time"
)

func TestPeriodEnd(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		zone     string
		every    time.Duration
		at, want string
	}{
		{"UTC", day, "2026-03-28T23:30:00Z", "2026-03-29T00:00:00Z"},
		{"Europe/Berlin", day, "2026-03-29T00:00:00+01:00", "2026-03-30T00:00:00+02:00"}, // 23 hours
		{"Europe/Berlin", day, "2026-10-25T00:00:00+02:00", "2026-10-26T00:00:00+01:00"}, // 25 hours
		{"Europe/Berlin", 7 * day, "2026-10-21T12:00:00+02:00", "2026-10-26T00:00:00+01:00"},
		{"Europe/Berlin", time.Hour, "2026-10-25T02:30:00+02:00", "2026-10-25T02:00:00+01:00"}, // The repeated hour is two periods.
		{"Europe/Berlin", 2 * time.Hour, "2026-03-29T01:00:00+01:00", "2026-03-29T03:00:00+02:00"},
		{"Asia/Kathmandu", time.Hour, "2026-01-01T10:10:00+05:45", "2026-01-01T11:00:00+05:45"},
		{"America/Santiago", day, "2024-09-07T12:00:00-04:00", "2024-09-08T01:00:00-03:00"}, // no midnight
		{"America/Santiago", day, "2024-04-06T12:00:00-03:00", "2024-04-07T00:00:00-04:00"},
		{"America/Havana", day, "2024-11-03T00:30:00-04:00", "2024-11-04T00:00:00-05:00"}, // two midnights
	} {
		zone, err := time.LoadLocation(c.zone)
		if err != nil {
			t.Fatal(err)
		}
		at, _ := time.Parse(time.RFC3339, c.at)
		if got := PeriodEnd(at, c.every, zone).In(zone).Format(time.RFC3339); got != c.want {
			t.Errorf("%v in %s from %s: %s, want %s", c.every, c.zone, c.at, got, c.want)
		}
	}
}
