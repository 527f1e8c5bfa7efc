package timeparse

import "time"

// PeriodEnd returns when the period ends that t is in. Periods begin where the clocks of the zone show a multiple of every, counted from
// a Monday's midnight. When those clocks are set forward or back, a period of more than an hour is that much shorter or longer.
func PeriodEnd(t time.Time, every time.Duration, zone *time.Location) time.Time {
	t = t.In(zone)
	shown := t.Add(offset(t)).Truncate(every).Add(every) // by the clocks, at the end
	for {
		end := shown.Add(-offset(t))
		_, change := t.ZoneBounds()
		if every <= time.Hour || !change.After(t) || end.Before(change) {
			return end
		}
		if t = change; !t.Add(offset(t)).Before(shown) { // the clocks skip the end
			return t
		}
	}
}

func offset(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}
