package stream

import (
	"math/rand/v2"
	"time"

	"weir/stream/internal/errclass"
)

// The default bounds of a Backoff. With them, three attempts span at least 4.5 s, so that a record does not use up its
// attempts while a service that the role calls is restarting.
const (
	defaultMinBackoff = 1500 * time.Millisecond
	defaultMaxBackoff = 10 * time.Second
)

// Backoff determines how long a record waits after a failed attempt: Min after the first attempt, and twice as long
// after each further one, up to Max. Jitter adds up to 25% within these bounds, so that records which failed together
// are not retried together. The zero value means no delay.
type Backoff struct {
	Min, Max time.Duration // a Max below Min is treated as Min
}

// OrDefault returns b, or a backoff from 1.5 s to 10 s if b is the zero value.
func (b Backoff) OrDefault() Backoff {
	if b == (Backoff{}) {
		return Backoff{defaultMinBackoff, defaultMaxBackoff}
	}
	return b
}

// Pause returns how long a record should wait after the given attempt, with random jitter. It does not sleep. Attempts
// are numbered from 1.
func (b Backoff) Pause(attempt int) time.Duration {
	lo, hi := b.delayRange(attempt)
	return lo + rand.N(hi-lo+1)
}

// Longest returns the maximum total delay of a record that gets the given number of attempts.
func (b Backoff) Longest(attempts int) (total time.Duration) {
	for attempt := 1; attempt < attempts; attempt++ {
		_, hi := b.delayRange(attempt)
		total += hi
	}
	return total
}

// delayRange returns the range from which the delay after an attempt is sampled.
func (b Backoff) delayRange(attempt int) (lo, hi time.Duration) {
	floor := min(max(b.Min, 0), errclass.MaxDelay)
	ceiling := min(max(b.Max, floor), errclass.MaxDelay)
	lo = floor
	for ; attempt > 1 && lo > 0 && lo < ceiling; attempt-- {
		lo *= 2
	}
	lo = max(min(lo, ceiling-ceiling/5), floor) // leave space for jitter at the ceiling too
	return lo, min(lo+lo/4, ceiling)
}
