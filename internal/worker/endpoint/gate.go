package endpoint

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/internal/worker/calls"
	"weir/stream"
)

const (
	// maxGateWait is the longest pause that a request waits out in its handler. For a longer one, its record goes back, so
	// that the role can stop or hand it to another node. A waiting request also looks at the throttle this often.
	maxGateWait = time.Second
	// maxFailedRequests limits requestGate.failed, which is cleared when it is full. The limit equals the number of unacked
	// records that the senders of four nodes can hold.
	maxFailedRequests = 1 << 14
)

var errRelayedPause = errors.New("another node of the role has received Retry-After")

var errOthersFailing = errors.New("not sent, because other requests are failing")

// A requestGate makes the requests of a Client wait for a breaker.Throttle. It is safe for concurrent use.
type requestGate struct {
	head     chan struct{} // a semaphore for the request that is next in line, so that the others need not poll
	finished chan struct{} // wakes that request when another has finished
	// hasAnnounced is set if the other nodes have been told of a pause since the last success. A node whose own endpoint is
	// down must not keep pausing them.
	hasAnnounced atomic.Bool

	mu       sync.Mutex // protects the fields below
	throttle *breaker.Throttle
	pauseErr error                            // the response that asked for the latest pause
	failures int                              // requests that have failed since the last success
	failed   map[idempotencyKey]failedRequest // requests that have failed, and not succeeded since
}

// A failedRequest is what a requestGate remembers about a request that has failed.
type failedRequest struct {
	needsNewConnection bool // its last try has used an attempt, and had no 4xx status
	hasPausedRole      bool // a response to it had Retry-After
}

// An admittedRequest is the handle for a request between admit and finish.
type admittedRequest struct {
	breaker.Request
	key       idempotencyKey
	startedAt time.Time
	previous  failedRequest
	relay     breaker.PauseRelay
}

// setUp prepares the gate for up to capacity concurrent requests. 0 means any number.
func (g *requestGate) setUp(capacity int) {
	if capacity == 0 {
		capacity = math.MaxInt32
	}
	g.head, g.finished = make(chan struct{}, 1), make(chan struct{}, 1)
	g.throttle, g.failed = breaker.NewThrottle(capacity), make(map[idempotencyKey]failedRequest)
}

// admit blocks until a request may be sent. It fails if the role halts, if its breaker holds the record back, or if the
// endpoint has asked for a long pause.
func (g *requestGate) admit(ctx context.Context, record *stream.Record, part string) (admittedRequest, error) {
	key := idempotencyKey{record.ID, part}
	if err := wait.Acquire(ctx, g.head); err != nil {
		return admittedRequest{}, err
	}
	defer func() { <-g.head }()
	relay := breaker.PauseRelayOf(ctx)
	for {
		if err := calls.Admit(ctx, record, errOthersFailing); err != nil {
			return admittedRequest{}, err
		}
		relayedUntil := relay.PausedUntil()
		g.mu.Lock()
		now := time.Now()
		if relayedUntil.After(g.throttle.PausedUntil()) {
			g.throttle.PauseUntil(relayedUntil)
			g.pauseErr = errRelayedPause
		}
		r, delay, ok := g.throttle.Start(now)
		pause, pauseErr := g.throttle.PausedUntil().Sub(now), g.pauseErr
		previous := g.failed[key]
		g.mu.Unlock()
		switch {
		case ok:
			return admittedRequest{r, key, now, previous, relay}, nil
		case pause > maxGateWait:
			return admittedRequest{}, breaker.MarkWithPause(stream.Retry(pause, pauseErr), breaker.Neutral, pause)
		case delay == 0 || delay > maxGateWait:
			delay = maxGateWait
		}
		timer := time.NewTimer(delay)
		select {
		case <-g.finished:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// limitPause returns err without its pause if the request has paused the role before. The endpoint may be limiting this one
// record, such as the messages to one recipient, so from then on only the record waits.
func (r admittedRequest) limitPause(err error) error {
	if class, pause := breaker.Classify(err); pause > 0 && r.previous.hasPausedRole {
		return breaker.Mark(err, class)
	}
	return err
}

// finish records the result of a request, and reports whether the request has timed out in the endpoint's queue.
func (g *requestGate) finish(r admittedRequest, err error, timeout time.Duration) (wasQueued bool) {
	defer wait.Notify(g.finished)
	class, pause := breaker.Classify(err)
	now, outcome := time.Now(), breaker.OtherFailure
	switch {
	case err == nil:
		outcome = breaker.Succeeded
		g.hasAnnounced.Store(false)
	case isRateLimit(err) || pause > 0:
		outcome = breaker.RateLimited
	case isOverload(err):
		outcome = breaker.Overloaded
	case class == breaker.Failed && timeout > 0 && now.Sub(r.startedAt) >= timeout:
		outcome = breaker.TimedOut
	}
	if pause > 0 && !g.hasAnnounced.Swap(true) {
		r.relay.Announce(now.Add(pause))
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.failures++; err == nil {
		g.failures = 0
	}
	if pause > 0 {
		g.pauseErr = errors.New(err.Error())
	}
	if delete(g.failed, r.key); err != nil && class != breaker.Bad {
		if len(g.failed) == maxFailedRequests {
			clear(g.failed)
		}
		g.failed[r.key] = failedRequest{class == breaker.Failed && statusOf(err)/100 != 4, r.previous.hasPausedRole || pause > 0}
	}
	return g.throttle.Finish(r.Request, outcome, pause, now)
}

// failuresInRow returns how many requests have failed since the last success.
func (g *requestGate) failuresInRow() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.failures
}
