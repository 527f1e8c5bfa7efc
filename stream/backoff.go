package stream

import (
	"math/rand/v2"
	"time"
)

// Defaults of a Backoff. The three attempts of a record span 4.5 s at least, so it outlasts the restart of a service.
const (
	backoffMinDefault = 1500 * time.Millisecond
	backoffMaxDefault = 10 * time.Second
)

// Backoff is how long a record waits after a failed attempt: Min after the first, and twice as long after each further one, up
// to Max. Jitter adds up to a quarter, within these bounds, so that records which failed together do not come back together.
// The zero value is no pause.
type Backoff struct {
	Min, Max time.Duration // a Max below Min counts as Min
}

// OrDefault returns b, or 1.5 s to 10 s for the zero value.
func (b Backoff) OrDefault() Backoff {
	if b == (Backoff{}) {
		return Backoff{backoffMinDefault, backoffMaxDefault}
	}
	return b
}

// Pause draws the pause after an attempt, which counts from 1.
func (b Backoff) Pause(attempt int) time.Duration {
	least, most := b.bounds(attempt)
	return least + rand.N(most-least+1)
}

// Longest is the most that a record with so many attempts waits in all.
func (b Backoff) Longest(attempts int) (all time.Duration) {
	for attempt := 1; attempt < attempts; attempt++ {
		_, most := b.bounds(attempt)
		all += most
	}
	return all
}

func (b Backoff) bounds(attempt int) (least, most time.Duration) {
	first := min(max(b.Min, 0), retryAfterMax)
	top := min(max(b.Max, first), retryAfterMax)
	least = first
	for ; attempt > 1 && least > 0 && least < top; attempt-- {
		least *= 2
	}
	least = max(min(least, top-top/5), first) // there is room for jitter at the top too
	return least, min(least+least/4, top)
}
