package endpoint

import (
	"context"
	"errors"
	"log/slog"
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
	mu           sync.Mutex // protects the fields below
	breaker      *breaker.Breaker
	stateFile    *breaker.StateFile
	inFlight     int
	lastErr      error // the text of the latest failure
	wasAbandoned bool  // The latest failure was that of a block whose bisection needs evidence.
	isDown       bool  // The latest failure concerned the endpoint alone, so one record is as good a probe as any other.
}

// NewSinkBreaker returns a closed breaker, which keeps its state between runs at statePath, unless that is "".
func NewSinkBreaker(stopsWhenStalled bool, statePath string, log *slog.Logger) *SinkBreaker {
	cfg := breaker.Config{Service: breaker.Service{IsEndpoint: true}, IsSink: true, NoChecks: true, StatePath: statePath}
	if stopsWhenStalled {
		cfg.Policy = breaker.StopWhenStalled
	}
	s := &SinkBreaker{breaker: breaker.New(cfg)}
	s.stateFile = breaker.OpenStateFile(s.breaker, &s.mu, log)
	return s
}

// Close saves the state for the next run.
func (s *SinkBreaker) Close() { s.stateFile.Close() }

// IsOpen reports whether Deliver should be called for one record at a time.
func (s *SinkBreaker) IsOpen() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.breaker.IsOpen()
}

// Deliver posts a record with c if the breaker allows it. Any error has the meaning that stream.Sink gives it. hasMore
// says that the Write has later records.
func (s *SinkBreaker) Deliver(ctx context.Context, c *Client, r *stream.Record, hasMore bool) error {
	if c.needsNoRequest(r) { // A record without a request does not show that the endpoint works.
		return nil
	}
	f := breaker.Failure{
		ID: breakerID(r), StartedAt: time.Now(), Attempt: r.Attempt, Attempts: c.cfg.Attempts, IsBlock: !isOneRequest(c.url, r),
	}
	var err error
	if f.IsProbe, err = s.admit(r, hasMore, c.cfg.Ordered); err != nil {
		return err
	}
	for range maxThrottledTries {
		block := &sinkBlock{shared: s}
		f.Err = c.deliver(ctx, r, func([]byte) error { return nil }, block)
		f.HasTriedAllLines = block.hasTriedAllLines
		if !isBrieflyThrottled(f.Err) {
			break
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.stateFile.SaveLater()
	s.inFlight--
	now := time.Now()
	if f.IsProbe {
		defer s.breaker.EndProbe(now)
	}
	class, _ := breaker.Classify(f.Err)
	switch {
	case f.Err == nil:
		s.breaker.Forget(f.ID, now)
		s.succeed(f.StartedAt)
		return nil
	case ctx.Err() != nil, class == breaker.Held:
		return f.Err
	case isExempt(c, r, class):
		return stream.Poison(f.Err)
	case !f.IsBlock && s.breaker.IsCarriedSuspect(breaker.Suspect{ID: f.ID, Class: class}): // An earlier run has found the evidence.
		if r.Attempt < c.cfg.Attempts && class != breaker.Rejected {
			return sinkError(breaker.Decision{Action: breaker.Count}, f.Err)
		}
		s.breaker.DropSuspect(f.ID)
		return sinkError(breaker.Decision{Action: breaker.Blame}, f.Err)
	}
	f.InFlight, s.wasAbandoned = s.inFlight, class == breaker.Widespread
	err = sinkError(s.breaker.Fail(f, now), f.Err)
	s.lastErr = errors.New(f.Err.Error() + s.breaker.Advice())
	if f.IsBlock && !s.breaker.IsOpen() { // The block's lines will need evidence when it is bisected.
		s.breaker.ReserveWitness(now)
	}
	_, isRetry := stream.RetryAfter(err)
	s.isDown = isRetry && !stream.IsDeferred(err)
	return err
}

// succeed records a successful request. The caller must hold s.mu.
func (s *SinkBreaker) succeed(startedAt time.Time) {
	wasOpen, now := s.breaker.IsOpen(), time.Now()
	if s.breaker.Succeed(startedAt, now); wasOpen && !s.breaker.IsOpen() {
		s.breaker.ReserveWitness(now)
	}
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
func (s *SinkBreaker) admit(r *stream.Record, hasMore, isOrdered bool) (isProbe bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var isSkipped bool
	if isProbe = s.breaker.IsOpen(); isProbe {
		if at, ok := s.breaker.NextProbe(); !ok || time.Now().Before(at) {
			return false, stream.Retry(max(time.Until(at), 0), s.lastErr)
		}
		isSkipped = !s.breaker.StartProbe(breakerID(r), r.Attempt > 1, hasMore && !isOrdered && !s.isDown, time.Now())
	} else if !isOrdered {
		isSkipped = s.breaker.Postpones(breakerID(r), hasMore, time.Now())
	}
	if isSkipped {
		return false, s.skipError()
	}
	s.inFlight++
	return isProbe, nil
}

// skipError returns the error for a record that must let others go first. The caller must hold s.mu.
func (s *SinkBreaker) skipError() error {
	return breaker.Mark(stream.Defer(breaker.SkipDelay, s.lastErr), breaker.Held)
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
