package window

import "math"

// Times are microseconds since the Unix epoch. These two values are before and after all real times, and any duration
// can be added to or subtracted from them without overflow.
const (
	negInfinity int64 = math.MinInt64 / 2
	posInfinity int64 = math.MaxInt64 / 2
)

// originClock tracks the event time of one origin, which is a sequence of lines with its own progress in time: a tap's
// partition, or one followed file.
//
// A single wrong timestamp must not close all windows. The first timestamp, and any timestamp that jumps ahead by more
// than a threshold, is therefore unconfirmed. It takes effect only when the next different timestamp confirms it, by
// also being far ahead.
type originClock struct {
	Latest int64 // the greatest confirmed time
	Ahead  int64 // the unconfirmed time, or negInfinity if there is none
}

func newOriginClock() originClock { return originClock{Latest: negInfinity, Ahead: negInfinity} }

// referenceTime returns the time against which a line with time t is checked for lateness. That is Latest, or Ahead if
// the line itself confirms it.
func (c originClock) referenceTime(t, jumpThreshold int64) int64 {
	if c.Ahead != negInfinity && t >= c.Ahead-jumpThreshold && t > c.Latest+jumpThreshold {
		return c.Ahead
	}
	return c.Latest
}

// observe records the time of the next line.
func (c *originClock) observe(t, jumpThreshold int64) {
	if c.Ahead != negInfinity && t != c.Ahead && t > c.Latest+jumpThreshold {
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

// estimate returns Latest or, if no time has been confirmed yet, the unconfirmed first time.
func (c originClock) estimate() int64 {
	if c.Latest == negInfinity {
		return c.Ahead
	}
	return c.Latest
}
