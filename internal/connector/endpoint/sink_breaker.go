package endpoint

import (
	"context"
	"errors"
	"sync"
	"time"

	"weir/internal/breaker"
	"weir/internal/exitcode"
	"weir/internal/health"
	"weir/stream"
)

// maxThrottledTries is how often a sink posts a record in a row if the endpoint limits the rate. The client spaces these
// requests, whereas a failed Write would stop all posting for up to a second.
const maxThrottledTries = 4

// A SinkBreaker applies a breaker.Breaker to the records of an HTTP sink. An inlet does that for a role, but it passes
// a sink thousands of records in one call. A sink makes no checks, because they would store a record twice.
//
// The methods are safe for concurrent use.
type SinkBreaker struct {
	mu       sync.Mutex // protects the fields below
	breaker  *breaker.Breaker
	inFlight int
	lastErr  error // the text of the latest failure
	isDown   bool  // The latest failure concerned the endpoint alone, so one record is as good a probe as any other.
}

// NewSinkBreaker returns a closed breaker.
func NewSinkBreaker(stopsWhenStalled bool) *SinkBreaker {
	cfg := breaker.Config{Service: breaker.Service{IsEndpoint: true}, IsSink: true, NoChecks: true}
	if stopsWhenStalled {
		cfg.Policy = breaker.StopWhenStalled
	}
	return &SinkBreaker{breaker: breaker.New(cfg)}
}

// IsOpen reports whether Deliver should be called for one record at a time.
func (s *SinkBreaker) IsOpen() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.breaker.IsOpen()
}

// Deliver posts a record with c if the breaker allows it. Any error has the meaning that stream.Sink gives it. maySkip
// says that a later record of the Write could be posted instead.
func (s *SinkBreaker) Deliver(ctx context.Context, c *Client, r *stream.Record, maySkip bool) error {
	if c.needsNoRequest(r) { // A record without a request does not show that the endpoint works.
		return nil
	}
	f := breaker.Failure{
		ID: breakerID(r), StartedAt: time.Now(), Attempt: r.Attempt, Attempts: c.cfg.Attempts, IsBlock: !isOneRequest(c.url, r),
	}
	var err error
	if f.IsProbe, err = s.admit(r, maySkip); err != nil {
		return err
	}
	if f.IsBlock {
		ctx = breaker.WithGuard[stream.Record](ctx, &sinkGuard{SinkBreaker: s})
	}
	for range maxThrottledTries {
		f.Err = c.Deliver(ctx, r, func([]byte) error { return nil })
		if class, pause := breaker.Classify(f.Err); class != breaker.Throttled || pause > maxGateWait {
			break
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight--
	now := time.Now()
	if f.IsProbe {
		defer s.breaker.EndProbe(now)
	}
	switch class, _ := breaker.Classify(f.Err); {
	case f.Err == nil:
		s.breaker.Forget(f.ID)
		s.breaker.RecordSucceeded(f.ID)
		s.breaker.Succeed(f.StartedAt, now)
		return nil
	case ctx.Err() != nil, class == breaker.Held:
		return f.Err
	case isExempt(c, r, class):
		return stream.Poison(f.Err)
	}
	f.InFlight, s.lastErr = s.inFlight, errors.New(f.Err.Error())
	err = sinkError(s.breaker.Fail(f, now), f.Err)
	_, isRetry := stream.RetryAfter(err)
	s.isDown = isRetry && !stream.IsDeferred(err)
	return err
}

func breakerID(r *stream.Record) breaker.ID {
	return breaker.ID{Source: r.ID.Source, Gen: r.ID.Gen, Seq: r.ID.Seq, Path: r.ID.Path}
}

// isExempt reports whether a failure needs no evidence, because the user allows only one attempt, or because the record is
// a replayed dead letter, which comes from no role.
func isExempt(c *Client, r *stream.Record, class breaker.Class) bool {
	return class == breaker.Rejected && (c.cfg.Attempts <= 1 || r.From == "") || class == breaker.Failed && c.cfg.Attempts == 1
}

// admit returns an error if the record must not be posted now.
func (s *SinkBreaker) admit(r *stream.Record, maySkip bool) (isProbe bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if isProbe = s.breaker.IsOpen(); isProbe {
		if at, ok := s.breaker.NextProbe(); !ok || time.Now().Before(at) {
			return false, stream.Retry(max(time.Until(at), 0), s.lastErr)
		}
		if !s.breaker.StartProbe(breakerID(r), r.Attempt > 1, maySkip && !s.isDown, time.Now()) {
			return false, breaker.Mark(stream.Defer(breaker.SkipDelay, s.lastErr), breaker.Held)
		}
	}
	s.inFlight++
	return isProbe, nil
}

// sinkError expresses the breaker's decision about a failure as an error for package stream.
func sinkError(d breaker.Decision, err error) error {
	class, _ := breaker.Classify(err)
	cause := errors.New(err.Error()) // without the exit code
	switch {
	case d.Action == breaker.Stop: // The error is local, because another node of the sink may still reach the endpoint.
		return stopError{&stream.ConfigError{Err: health.MarkLocal(d.Reason)}}
	case d.Action == breaker.Blame:
		return stream.Poison(cause)
	case d.Action == breaker.Proceed, class == breaker.Transient && !stream.IsDeferred(err):
		return err
	case d.Delay == 0:
		return stream.Doubt(0, cause)
	}
	return breaker.Mark(stream.Defer(d.Delay, cause), breaker.Held)
}

// stopError wraps a ConfigError, which stops the run, but has the exit code for a temporary failure.
type stopError struct{ error }

func (e stopError) Unwrap() error { return e.error }
func (stopError) ExitCode() int   { return exitcode.Busy }

// sinkGuard is the breaker.Guard for one delivery of a block.
type sinkGuard struct {
	*SinkBreaker
	delivery *deliveryAttempt
	// isProven is set once there is evidence that this block has many bad lines. Finding more would take a part that has
	// not been posted yet.
	isProven     bool
	lookingAhead bool
}

func (g *sinkGuard) Passed(*stream.Record, []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.breaker.Succeed(time.Now(), time.Now())
}

func (*sinkGuard) Called(*stream.Record, time.Time) {}

func (g *sinkGuard) LineFailed(ctx context.Context, block *stream.Record, lineErr error) error {
	class, _ := breaker.Classify(lineErr)
	g.mu.Lock()
	g.isProven = g.isProven || isExempt(g.delivery.Client, block, class) || !g.breaker.IsOpen() && g.breaker.IsSuspect(breakerID(block), class)
	needsEvidence := !g.isProven && !g.lookingAhead && g.breaker.FailLine(class, time.Now())
	g.mu.Unlock()
	if !needsEvidence {
		return nil
	}
	if g.lookAhead(ctx); g.isProven {
		return nil
	}
	return g.Confirm(ctx, block, lineErr, false)
}

func (g *sinkGuard) SuspectsOutage() bool { return g.IsOpen() }

func (g *sinkGuard) Confirm(_ context.Context, _ *stream.Record, lineErr error, _ bool) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isProven || !g.breaker.LinesNeedEvidence(false) {
		return nil
	}
	return breaker.Mark(stream.Retry(0, errors.New(lineErr.Error())), breaker.Widespread)
}

// lookAhead posts ever smaller parts from the end of the block, until one succeeds. Bisection would post the same parts
// later, and then finds their results in the cache.
func (g *sinkGuard) lookAhead(ctx context.Context) {
	d := g.delivery
	g.lookingAhead = true
	defer func() { g.lookingAhead = false }()
	for lo, hi := len(d.lines)/2, len(d.lines); !d.cfg.Ordered; lo = (lo + hi) / 2 {
		if d.url.HasFields() {
			lo = hi - 1
		}
		requests := d.requestCount
		_, err := d.postPart(ctx, lo, hi)
		if !stream.IsPoison(err) || hi-lo == 1 {
			g.isProven = g.isProven || err == nil && d.requestCount > requests
			return
		}
	}
}
