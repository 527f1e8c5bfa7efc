package stream

import (
	"context"
	"math"
	"time"

	"weir/stream/internal/link"
)

// A role can have a rate limit, in records or lines per second. Its inlet takes no records while the tokens are used
// up. Records that wait for the limit stay with their sender, just as if the handlers were busy.

// maxTokenAccrualTime sets the size of the token bucket: an idle role saves up at most the tokens that it earns in this
// time. That is enough to make up for a late timer, and too little for a noticeable burst.
const maxTokenAccrualTime = 10 * time.Millisecond

// Rate limits how fast an inlet takes records. The zero value means no limit.
type Rate struct {
	PerSecond float64
	Lines     bool // count lines instead of records
	Paced     bool // taking a record costs no token, because the handler calls Pace before each request instead
}

// rateLimiter is an admissionRule with a token bucket. Its balance can become negative, because a block of lines is taken
// as a unit. The inlet is then throttled until a timer finds that the balance has recovered. Protected by Inlet.mu.
type rateLimiter struct {
	Rate
	lock          *dispatchLock
	tokens        float64
	refilledAt    time.Time // when tokens was last updated
	throttled     bool      // less than one token is available
	timer         *time.Timer
	throttledTime time.Duration // total time with less than one token, up to refilledAt
	nextQueuedAt  time.Time     // when PaceQueued lets the next request start
}

func (l *rateLimiter) allowance(s intakeState) int {
	switch {
	case l.throttled:
		return 0
	case l.PerSecond == 0 || l.Paced || s.isSink:
		return unlimitedRecords
	}
	return max(int(l.tokens), 1)
}

// refill adds the tokens earned up to now. The bucket starts with one token.
func (l *rateLimiter) refill(now time.Time) {
	if l.refilledAt.IsZero() {
		l.tokens = 1
	} else {
		l.throttledTime += min(now.Sub(l.refilledAt), l.timeUntilToken())
		l.tokens = min(l.tokens+now.Sub(l.refilledAt).Seconds()*l.PerSecond, max(1, maxTokenAccrualTime.Seconds()*l.PerSecond))
	}
	l.refilledAt = now
}

// timeUntilToken returns how long it takes until a full token is available, or 0 if one is.
func (l *rateLimiter) timeUntilToken() time.Duration {
	if l.PerSecond == 0 || l.tokens >= 1 {
		return 0
	}
	return time.Duration((1-l.tokens)/l.PerSecond*float64(time.Second)) + 1 // rounded up, because a timer of 0 would spin
}

// totalThrottledTime returns the time during which the rate limit has allowed no record. It acquires Inlet.mu.
func (l *rateLimiter) totalThrottledTime() time.Duration {
	l.lock.mu.Lock()
	defer l.lock.mu.Unlock()
	return l.throttledTime + min(time.Since(l.refilledAt), l.timeUntilToken())
}

// SetRate sets the rate limit for the records that are taken from now on.
func (in *Inlet) SetRate(r Rate) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.rate.Rate == r {
		return
	}
	in.rate.refill(time.Now())
	in.rate.Rate = r
	if r.PerSecond > 0 { // lower the credit, so that few records queue here
		// MinTotal, the least credit that the inlet grants to all senders together, normally follows from Capacity, the number of
		// records that the role handles concurrently. Derive it from the records of one second instead, if those are fewer.
		// link.MaxLANCredit, the largest credit on a local network, caps that number.
		in.credit.MinTotal = link.NewCreditPool(min(in.cfg.Capacity, int(math.Ceil(min(r.PerSecond, link.MaxLANCredit))))).MinTotal
		in.credit.Total = in.credit.MinTotal
	}
	in.rate.updateThrottle()
}

// onCallStart takes the tokens for the records of a batch.
func (l *rateLimiter) onCallStart(b *Batch, _ intakeState, now time.Time) {
	isFree := b.call.halted || b.call.skipped || b.call.probesLine // A probe with one line calls Pace.
	if l.PerSecond == 0 || l.Paced || isFree {
		return
	}
	l.refill(now)
	for i := range b.Records {
		if l.Lines {
			l.tokens -= float64(b.Records[i].lineCount())
		} else {
			l.tokens--
		}
	}
	l.updateThrottle()
}

// rateContextKey is the context key under which a handler's context carries its rateLimiter.
type rateContextKey struct{}

// Pace waits for rate limit tokens. A handler calls it before work that was not paid for when its records were taken,
// such as a repeated request, or a request for some of a block's lines. lines is the number of lines in that request.
// ctx must be the handler's context. Without a rate limit, Pace does not block. It returns an error if the role has
// halted.
func Pace(ctx context.Context, lines int) error {
	l, ok := ctx.Value(rateContextKey{}).(*rateLimiter)
	if !ok {
		return nil
	}
	l.lock.mu.Lock()
	delay := l.reserve(lines)
	l.lock.mu.Unlock()
	return Sleep(ctx, delay) // Sleep ends early, with an error, if the role halts
}

// PaceQueued is like Pace, for a request that has its tokens but has since waited in a queue of the handler. It takes no
// further tokens, and spaces such requests by the rate limit, so that the queue does not empty in a burst.
func PaceQueued(ctx context.Context, lines int) error {
	l, ok := ctx.Value(rateContextKey{}).(*rateLimiter)
	if err := Sleep(ctx, 0); err != nil || !ok { // A request that is withdrawn must not delay the next.
		return err
	}
	l.lock.mu.Lock()
	delay := l.reserveQueued(lines)
	l.lock.mu.Unlock()
	if delay <= 0 {
		return nil
	}
	return Sleep(ctx, delay)
}

// reserveQueued returns the delay until a queued request with the given number of lines may start.
func (l *rateLimiter) reserveQueued(lines int) time.Duration {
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

// reserve takes the tokens for a request with the given number of lines, and returns the delay until the first of them
// is available.
func (l *rateLimiter) reserve(lines int) time.Duration {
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
func (l *rateLimiter) updateThrottle() {
	delay := l.timeUntilToken()
	l.throttled = delay > 0
	switch {
	case delay == 0:
		l.lock.wake()
	case l.timer == nil:
		l.timer = l.lock.afterFuncLocked(delay, func() {
			l.refill(time.Now())
			l.updateThrottle()
		})
	default:
		l.timer.Reset(delay)
	}
}

// refund puts the tokens for a record with the given number of lines back into the bucket, because those lines
// needed no call after all.
func (l *rateLimiter) refund(lines int) {
	if l.PerSecond == 0 {
		return
	}
	if !l.Lines {
		lines = 1
	}
	l.tokens += float64(lines)
	l.updateThrottle()
}
