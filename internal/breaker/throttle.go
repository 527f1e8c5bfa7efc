package breaker

import "time"

// queueBackoffFactor divides the concurrency when a request times out and no other has completed in the meantime.
const queueBackoffFactor = 4

// An Outcome is how a request has ended, as far as a Throttle is concerned.
type Outcome int

const (
	// Succeeded means a 2xx response.
	Succeeded Outcome = iota
	// RateLimited means status 429, or any failure with Retry-After.
	RateLimited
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
	if outcome == RateLimited {
		t.pacer.reject(r.startedAt, pause, now)
		return false
	}
	t.pacer.accept(r.startedAt)
	completed := t.successes - r.successes
	switch {
	case outcome == Succeeded:
		t.successes++
		if t.limit = min(t.limit+1/t.limit, float64(t.capacity)); completed > 0 {
			t.hangsAlone = false
		}
	case outcome != TimedOut:
	case concurrent == 1:
		t.limit, t.hangsAlone = float64(t.capacity), true
	case completed == 0 && !t.hangsAlone:
		t.limit = min(t.limit, float64(max(concurrent/queueBackoffFactor, 1)))
		return true
	// The endpoint completes this many requests within one timeout, so with half as many, each takes half the timeout.
	case completed > 0 && completed <= concurrent:
		t.limit = min(t.limit, float64(max(completed/2, 1)))
		return true
	}
	return false
}
