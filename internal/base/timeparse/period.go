package timeparse

import "time"

// PeriodEnd divides time into periods of the given length, and returns the end of the one that contains t. Periods begin
// when the zone's wall clock shows a multiple of length, counted from midnight on a Monday. For example, periods of 24
// hours begin at local midnight, and weeks begin on Mondays. When the clocks are set forward or back, a period of more
// than an hour becomes that much shorter or longer.
func PeriodEnd(t time.Time, length time.Duration, zone *time.Location) time.Time {
	t = t.In(zone)
	wallEnd := t.Add(utcOffset(t)).Truncate(length).Add(length) // the wall-clock time at which the period ends
	for {
		// Convert wallEnd to an instant, using the UTC offset at t. If the clocks change before that instant, move t to the change
		// and try again with the new offset. ZoneBounds returns the zero time if they never change again.
		end := wallEnd.Add(-utcOffset(t))
		_, nextClockChange := t.ZoneBounds()
		if length <= time.Hour || !nextClockChange.After(t) || end.Before(nextClockChange) {
			return end
		}
		if t = nextClockChange; !t.Add(utcOffset(t)).Before(wallEnd) { // The clocks jump past the end, so the period ends at the jump.
			return t
		}
	}
}

func utcOffset(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}
