package admission

import (
	"time"

	"weir/stream/datapath"
)

// A role can have a rate limit, in records or lines per second. Its inlet takes no records while the tokens are used
// up. Records that wait for the limit stay with their sender, just as if the handlers were busy.

// maxTokenAccrualTime sets the size of the token bucket: an idle role saves up at most the tokens that it earns in this
// time. That is enough to make up for a late timer, and too little for a noticeable burst.
const maxTokenAccrualTime = 10 * time.Millisecond

// RateLimit is a Rule with a token bucket. Its balance can become negative, because a block of lines is taken
// as a unit. The inlet is then throttled until a timer finds that the balance has recovered. Protected by Inlet.mu.
type RateLimit struct {
	datapath.Rate // changed only by Set
	mu            *Mutex
	tokens        float64
	refilledAt    time.Time // when tokens was last updated
	throttled     bool      // less than one token is available
	timer         *time.Timer
	throttledTime time.Duration // total time with less than one token, up to refilledAt
	nextQueuedAt  time.Time     // when PaceQueued lets the next request start
}

// NewRateLimit returns a rule without a limit.
func NewRateLimit(mu *Mutex) *RateLimit { return &RateLimit{mu: mu} }

// Allowance is the number of available tokens, and at least 1 unless the role is throttled.
func (l *RateLimit) Allowance(s State) int {
	switch {
	case l.throttled:
		return 0
	case l.PerSecond == 0 || l.Paced || s.IsSink:
		return Unlimited
	}
	return max(int(l.tokens), 1)
}

// refill adds the tokens earned up to now. The bucket starts with one token.
func (l *RateLimit) refill(now time.Time) {
	if l.refilledAt.IsZero() {
		l.tokens = 1
	} else {
		l.throttledTime += min(now.Sub(l.refilledAt), l.timeUntilToken())
		l.tokens = min(l.tokens+now.Sub(l.refilledAt).Seconds()*l.PerSecond, max(1, maxTokenAccrualTime.Seconds()*l.PerSecond))
	}
	l.refilledAt = now
}

// timeUntilToken returns how long it takes until a full token is available, or 0 if one is.
func (l *RateLimit) timeUntilToken() time.Duration {
	if l.PerSecond == 0 || l.tokens >= 1 {
		return 0
	}
	return time.Duration((1-l.tokens)/l.PerSecond*float64(time.Second)) + 1 // rounded up, because a timer of 0 would spin
}

// ThrottledTime returns the time during which the rate limit has allowed no record. It acquires Inlet.mu.
func (l *RateLimit) ThrottledTime() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.throttledTime + min(time.Since(l.refilledAt), l.timeUntilToken())
}

// Set changes the limit for the records that are taken from now on.
func (l *RateLimit) Set(r datapath.Rate) {
	l.refill(time.Now())
	l.Rate = r
	l.updateThrottle()
}

// IsThrottled reports whether less than one token is available.
func (l *RateLimit) IsThrottled() bool { return l.throttled }

// OnCallStart takes the tokens for the records of a batch.
func (l *RateLimit) OnCallStart(c *Call, _ State, now time.Time) {
	isFree := c.IsHalted || c.IsSkipped || c.ProbesLine // A probe with one line calls Pace.
	if l.PerSecond == 0 || l.Paced || isFree {
		return
	}
	l.refill(now)
	for i := range c.Records {
		if l.Lines {
			l.tokens -= float64(c.Records[i].LineCount())
		} else {
			l.tokens--
		}
	}
	l.updateThrottle()
}

// ReserveQueued returns the delay until a queued request with the given number of lines may start. It acquires Inlet.mu.
func (l *RateLimit) ReserveQueued(lines int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.PerSecond == 0 {
		return 0
	}
	if !l.Lines {
		lines = 1
	}
	now := time.Now()
	delay := max(l.nextQueuedAt.Sub(now), -maxTokenAccrualTime)
	l.nextQueuedAt = now.Add(delay + time.Duration(float64(lines)/l.PerSecond*float64(time.Second)))
	return delay
}

// Reserve takes the tokens for a request with the given number of lines, and returns the delay until the first of them
// is available. It acquires Inlet.mu.
func (l *RateLimit) Reserve(lines int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.PerSecond == 0 {
		return 0
	}
	if !l.Lines {
		lines = 1
	}
	l.refill(time.Now())
	delay := l.timeUntilToken()
	l.tokens -= float64(lines)
	l.updateThrottle()
	return delay
}

// updateThrottle stops the inlet's handlers from taking records until a token is available, or wakes them if one is.
func (l *RateLimit) updateThrottle() {
	delay := l.timeUntilToken()
	l.throttled = delay > 0
	switch {
	case delay == 0:
		l.mu.WakeDispatcher()
	case l.timer == nil:
		l.timer = l.mu.AfterFuncLocked(delay, func() {
			l.refill(time.Now())
			l.updateThrottle()
		})
	default:
		l.timer.Reset(delay)
	}
}

// Refund puts the tokens for a record with the given number of lines back into the bucket, because those lines
// needed no call after all.
func (l *RateLimit) Refund(lines int) {
	if l.PerSecond == 0 {
		return
	}
	if !l.Lines {
		lines = 1
	}
	l.tokens += float64(lines)
	l.updateThrottle()
}
