package timeparse

import "time"

// PeriodEnd returns the end of the period that contains t. Periods begin when the zone's wall clock shows a multiple of
// period, counted from midnight on a Monday. When the clocks are set forward or back, a period of more than an hour
// becomes that much shorter or longer.
func PeriodEnd(t time.Time, period time.Duration, zone *time.Location) time.Time {
	t = t.In(zone)
	wallEnd := t.Add(utcOffset(t)).Truncate(period).Add(period) // the wall-clock time at which the period ends
	for {
		end := wallEnd.Add(-utcOffset(t))
		_, change := t.ZoneBounds()
		if period <= time.Hour || !change.After(t) || end.Before(change) {
			return end
		}
		if t = change; !t.Add(utcOffset(t)).Before(wallEnd) { // The clocks jump past the end, so the period ends at the jump.
			return t
		}
	}
}

func utcOffset(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}
