package endpoint

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/breaker"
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

// A requestGate makes the requests of a Client wait for a breaker.Throttle. It is safe for concurrent use.
type requestGate struct {
	head     chan struct{} // a semaphore for the request that is next in line, so that the others need not poll
	finished chan struct{} // wakes that request when another has finished
	// hasAnnounced is set if the other nodes have been told of a pause since the last success. A node whose own endpoint is
	// down must not keep pausing them.
	hasAnnounced atomic.Bool
	// failsGoodRequests is set once the retry of a failed request has succeeded. Until then, a repeated 502 suggests a bad record.
	failsGoodRequests atomic.Bool

	mu       sync.Mutex // protects the fields below
	throttle *breaker.Throttle
	pauseErr error                        // the response that asked for the latest pause
	failures int                          // requests that have failed since the last success
	failed   map[requestKey]breaker.Class // requests whose last try was Failed or Unavailable
}

// A requestKey identifies a record, or a part of one, across retries.
type requestKey struct {
	id   stream.ID
	part string // the range of lines within a block; "" for the whole record
}

// An admittedRequest is the handle for a request between admit and finish.
type admittedRequest struct {
	breaker.Request
	key       requestKey
	startedAt time.Time
	// hasFailed and wasUnavailable give the class of the previous try.
	hasFailed, wasUnavailable bool
	relay                     breaker.PauseRelay
}

// setUp prepares the gate for up to capacity concurrent requests. 0 means any number.
func (g *requestGate) setUp(capacity int) {
	if capacity == 0 {
		capacity = math.MaxInt32
	}
	g.head, g.finished = make(chan struct{}, 1), make(chan struct{}, 1)
	g.throttle, g.failed = breaker.NewThrottle(capacity), make(map[requestKey]breaker.Class)
}

// admit blocks until a request may be sent. It fails if the role halts, or if the endpoint has asked for a long pause.
func (g *requestGate) admit(ctx context.Context, key requestKey) (admittedRequest, error) {
	if err := wait.Acquire(ctx, g.head); err != nil {
		return admittedRequest{}, err
	}
	defer func() { <-g.head }()
	relay := breaker.PauseRelayOf(ctx)
	for {
		if err := stream.Sleep(ctx, 0); err != nil { // A sleep of zero length fails if ctx is done or the role has halted.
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
		lastClass, hasFailed := g.failed[key]
		g.mu.Unlock()
		switch {
		case ok:
			return admittedRequest{r, key, now, hasFailed && lastClass == breaker.Failed, lastClass == breaker.Unavailable, relay}, nil
		case pause > maxGateWait:
			return admittedRequest{}, breaker.MarkWithPause(stream.Retry(pause, pauseErr), breaker.Throttled, pause)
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

// finish records the result of a request, and reports whether the request has timed out in the endpoint's queue.
func (g *requestGate) finish(r admittedRequest, err error, timeout time.Duration) (wasQueued bool) {
	defer wait.Notify(g.finished)
	class, pause := breaker.Classify(err)
	now, outcome := time.Now(), breaker.OtherFailure
	switch {
	case err == nil:
		outcome = breaker.Succeeded
		g.hasAnnounced.Store(false)
	case class == breaker.Throttled || pause > 0:
		outcome = breaker.RateLimited
	case isOverload(err) && (!r.wasUnavailable || g.failsGoodRequests.Load()):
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
	if err == nil && g.failed[r.key] == breaker.Unavailable {
		g.failsGoodRequests.Store(true)
	}
	if delete(g.failed, r.key); err != nil && (class == breaker.Failed || class == breaker.Unavailable) {
		if len(g.failed) == maxFailedRequests {
			clear(g.failed)
		}
		g.failed[r.key] = class
	}
	return g.throttle.Finish(r.Request, outcome, pause, now)
}

// failuresInRow returns how many requests have failed since the last success.
func (g *requestGate) failuresInRow() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.failures
}
