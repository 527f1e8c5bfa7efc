package breaker

import (
	"math/bits"
	"time"
)

const (
	// queueBackoffFactor divides the concurrency when a request times out and no other has completed in the meantime.
	queueBackoffFactor = 4
	// slowGrowthFactor slows the growth of the concurrency while requests take more than half of the timeout.
	slowGrowthFactor = 16
	// Overloaded counts as RateLimited if the rate is already limited, or if it is the outcome of minOverloads of the last 64
	// requests. Fewer may be random failures. A request must also have succeeded within overloadWindow plus twice its latency,
	// or the cause is an outage.
	minOverloads   = 28
	overloadWindow = 2 * time.Second
)

// An Outcome is how a request has ended, as far as a Throttle is concerned.
type Outcome int

const (
	// Succeeded means a 2xx response.
	Succeeded Outcome = iota
	// RateLimited means status 429, or any failure with Retry-After.
	RateLimited
	// Overloaded means a status such as 503, which may be a rate limit or an outage.
	Overloaded
	// TimedOut means that the endpoint has not responded in time.
	TimedOut
	// OtherFailure says nothing about the endpoint's load.
	OtherFailure
)

// A Throttle limits the requests of one node to what an endpoint can take. It imposes no limit until the endpoint is
// overloaded, and lifts the limit again over time.
//
// An endpoint that rejects excess requests needs a limit on the rate (pacer.go). An endpoint that queues them needs a
// limit on the concurrency, because requests time out in its queue. That limit works like TCP's congestion window: it
// falls at a timeout, and grows by one for each round of successes.
type Throttle struct {
	pacer     pacer
	capacity  int
	limit     float64 // on concurrent requests, from 1 to capacity
	inFlight  int
	successes int
	// hangsAlone is set once a request has timed out without any other in flight. Such timeouts are not caused by a queue.
	hangsAlone bool
	// backlog estimates for how many timeouts the endpoint is still busy with requests that this node has abandoned.
	backlog float64
	// requestCost is the share of a timeout that one request adds to backlog. It is 0 unless a queue is causing timeouts.
	requestCost float64

	lastSuccessAt time.Time
	lastLatency   time.Duration // of that success
	timeout       time.Duration // how long the last request that timed out has taken; 0 if none has
	overloads     uint64        // one bit for each of the last outcomes
}

// A Request is the handle for a request between Start and Finish.
type Request struct {
	startedAt time.Time
	inFlight  int // including this request
	successes int // Throttle.successes at the start
}

// NewThrottle returns a Throttle for up to capacity concurrent requests.
func NewThrottle(capacity int) *Throttle {
	return &Throttle{capacity: capacity, limit: float64(capacity)}
}

// PausedUntil returns the end of the latest pause that the endpoint has asked for.
func (t *Throttle) PausedUntil() time.Time { return t.pacer.pausedUntil }

// PauseUntil sets the end of the pause, because the endpoint has asked another node for one.
func (t *Throttle) PauseUntil(until time.Time) { t.pacer.pausedUntil = until }

// Start starts a request if the limits allow one. Otherwise the caller must try again after the next Finish, or after
// wait if that is not 0.
func (t *Throttle) Start(now time.Time) (r Request, wait time.Duration, ok bool) {
	if t.inFlight >= int(t.limit) && int(t.limit) < t.capacity {
		return r, 0, false
	}
	if wait = t.pacer.tryStart(now); wait > 0 {
		return r, wait, false
	}
	t.inFlight++
	return Request{now, t.inFlight, t.successes}, 0, true
}

// Finish records the outcome of a request, and the pause that its response asks for. It reports whether the request has
// timed out in a queue of this node's other requests, and should therefore use no attempt.
func (t *Throttle) Finish(r Request, outcome Outcome, pause time.Duration, now time.Time) (wasQueued bool) {
	concurrent := max(r.inFlight, t.inFlight)
	t.inFlight--
	if t.overloads <<= 1; outcome == Overloaded {
		t.overloads |= 1
	}
	if outcome == RateLimited || outcome == Overloaded && t.shedsLoad(now) {
		t.pacer.reject(r.startedAt, pause, now)
		return false
	}
	t.pacer.accept(r.startedAt)
	completed, took := t.successes-r.successes, now.Sub(r.startedAt)
	switch outcome {
	case Succeeded:
		t.recordSuccess(completed, took, now)
	case TimedOut:
		return t.recordTimeout(concurrent, completed, took)
	}
	return false
}

// shedsLoad reports whether an Overloaded outcome is due to the rate of requests.
func (t *Throttle) shedsLoad(now time.Time) bool {
	return (t.pacer.rate > 0 || bits.OnesCount64(t.overloads) >= minOverloads) && now.Sub(t.lastSuccessAt) < overloadWindow+2*t.lastLatency
}

// recordSuccess raises the concurrency. completed is how many other requests have succeeded during this one.
func (t *Throttle) recordSuccess(completed int, latency time.Duration, now time.Time) {
	t.successes++
	t.lastSuccessAt, t.lastLatency, t.backlog, t.requestCost = now, latency, 0, 0
	growth := 1 / t.limit
	if latency > t.timeout/2 {
		growth /= slowGrowthFactor
	}
	if t.limit = min(t.limit+growth, float64(t.capacity)); completed > 0 {
		t.hangsAlone = false
	}
}

// recordTimeout lowers the concurrency if a queue can explain a timeout, and reports whether it can.
func (t *Throttle) recordTimeout(concurrent, completed int, timeout time.Duration) (wasQueued bool) {
	t.timeout = timeout
	if completed > 0 && t.requestCost == 0 && t.lastLatency > timeout/2 { // An outage begins without a rise in latency.
		t.requestCost = 1 / float64(completed)
	}
	switch {
	case concurrent == 1 && t.backlog > 0:
		t.backlog -= max(1-t.requestCost, 0.5) // This request has joined the queue too.
		return true
	case concurrent == 1:
		t.limit, t.hangsAlone = float64(t.capacity), true
		return false
	case completed == 0 && !t.hangsAlone:
		t.limit = min(t.limit, float64(max(concurrent/queueBackoffFactor, 1)))
	// The endpoint completes this many requests within one timeout, so with half as many, each takes half the timeout.
	case completed > 0 && completed <= concurrent:
		t.limit = min(t.limit, float64(max(completed/2, 1)))
	default:
		return false
	}
	t.backlog += t.requestCost
	return true
}
