package window

import "math"

// Times are microseconds since 1970. These two are before and after all others, and leave room to add or subtract any duration.
const (
	never  int64 = math.MinInt64 / 2
	always int64 = math.MaxInt64 / 2
)

// timeline follows the times of a sequence of lines. A time that is more than a leap ahead may be a mistake, and so may the first one.
// Such a time counts only when the next different time confirms it. A timeline is pure.
type timeline struct {
	Latest int64 // the greatest time that counts
	Ahead  int64 // a time that awaits confirmation, or never
}

func newTimeline() timeline { return timeline{Latest: never, Ahead: never} }

// before returns the greatest earlier time that counts for a line of time t.
func (c timeline) before(t, leap int64) int64 {
	if c.Ahead != never && t >= c.Ahead-leap && t > c.Latest+leap {
		return c.Ahead
	}
	return c.Latest
}

// note takes the time of the next line.
func (c *timeline) note(t, leap int64) {
	if c.Ahead != never && t != c.Ahead && t > c.Latest+leap {
		c.Latest = min(t, c.Ahead)
		if c.Ahead <= t+leap {
			c.Latest = c.Ahead
		}
	}
	if t > c.Latest+leap {
		c.Ahead = t
		return
	}
	c.Latest = max(c.Latest, t)
	c.Ahead = never
}

// guess returns Latest, or else the first time, which nothing has confirmed.
func (c timeline) guess() int64 {
	if c.Latest == never {
		return c.Ahead
	}
	return c.Latest
}
