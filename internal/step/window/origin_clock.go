package window

import "math"

// Times are microseconds since the Unix epoch. These two values are before and after all real times, and any duration
// can be added to or subtracted from them without overflow.
const (
	negInfinity int64 = math.MinInt64 / 2
	posInfinity int64 = math.MaxInt64 / 2
)

// originClock tracks the event time of one origin. An origin is a tap's partition or one followed file. Each origin needs
// its own clock, because the timestamps of one may be far behind those of another.
//
// A single wrong timestamp must not close all windows. An origin's first timestamp, and any timestamp that is more than
// jumpThreshold after Latest, is therefore only stored in Ahead, as unconfirmed. The next different timestamp decides
// about it. If that one is also more than jumpThreshold after Latest, the jump was real, and Latest advances. Otherwise
// the unconfirmed time is discarded.
type originClock struct {
	Latest int64 // the greatest confirmed time
	Ahead  int64 // the unconfirmed time, or negInfinity if there is none
}

func newOriginClock() originClock { return originClock{Latest: negInfinity, Ahead: negInfinity} }

// referenceTime returns the time against which a line with time t is checked for lateness. That is normally Latest. It is
// Ahead if the line agrees with that unconfirmed time: t has jumped too, and is at most jumpThreshold before Ahead.
func (c originClock) referenceTime(t, jumpThreshold int64) int64 {
	if c.Ahead != negInfinity && t >= c.Ahead-jumpThreshold && t > c.Latest+jumpThreshold {
		return c.Ahead
	}
	return c.Latest
}

// observe records the time of the next line.
func (c *originClock) observe(t, jumpThreshold int64) {
	if c.Ahead != negInfinity && t != c.Ahead && t > c.Latest+jumpThreshold {
		// Two different timestamps have jumped. Advance to Ahead, unless that is in turn far after t. In that case the two
		// agree only that the time has reached t.
		c.Latest = min(t, c.Ahead)
		if c.Ahead <= t+jumpThreshold {
			c.Latest = c.Ahead
		}
	}
	if t > c.Latest+jumpThreshold {
		c.Ahead = t
		return
	}
	c.Latest = max(c.Latest, t)
	c.Ahead = negInfinity
}

// estimate returns the best guess at the origin's current event time: Latest or, if no time has been confirmed yet, the
// unconfirmed first time.
func (c originClock) estimate() int64 {
	if c.Latest == negInfinity {
		return c.Ahead
	}
	return c.Latest
}
