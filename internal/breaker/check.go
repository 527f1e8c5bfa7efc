package breaker

import (
	"context"
	"errors"
	"time"
)

// A service with a cache or with idempotency keys passes a check even while it fails all new work. The more records are
// waiting, the longer they must therefore keep failing before a check closes the breaker.
const (
	checkDelayPerRecord = 100 * time.Millisecond
	maxCheckDelay       = time.Minute
	// unavailableDelayPerRecord applies to Unavailable records, without a limit. With 600 of them, a batch run stops first.
	unavailableDelayPerRecord = 500 * time.Millisecond
)

// WantsCheck reports whether a probe that has failed with the given class should be followed by a check. Probes with
// other records come first, because a check repeats work.
func (b *Breaker) WantsCheck(class Class, now time.Time) bool {
	e := &b.episode
	if e.checkIgnored && !b.trustsCheck(now) {
		return false
	}
	return b.isOpen && !b.cfg.NoChecks && class.canBlame() && (e.probedLast || e.failedProbes >= probesBeforeCheck)
}

// FailCheck records that a call which had succeeded before has failed, which establishes an outage.
func (b *Breaker) FailCheck(now time.Time) {
	b.open(now)
	b.episode.isOutage, b.episode.checkFailed, b.excusedUntil = true, true, now
}

// AcceptsCheck records that the repetition of a successful call has succeeded, and reports whether that counts as a success.
func (b *Breaker) AcceptsCheck(now time.Time) bool {
	if !b.isOpen {
		return true
	}
	if !b.trustsCheck(now) {
		b.episode.checkIgnored = true
		return false
	}
	if b.episode.checkIgnored || now.Sub(b.checkWaitedAt) < maxCheckDelay {
		b.checkWaitedAt = now
	}
	return true
}

// waitingAtEnd counts the waiting records that no later record has overtaken with a success. An outage fails those, whereas
// the others are likely to be bad.
func (b *Breaker) waitingAtEnd() (count int) {
	for id := range b.records {
		if id.mayFollow(b.furthestSuccess) {
			count++
		}
	}
	return count
}

// trustsCheck reports whether a passed check may close the open breaker.
func (b *Breaker) trustsCheck(now time.Time) bool {
	excess, waited := time.Duration(b.waitingAtEnd()-MaxIsolatedFailures), now.Sub(b.episode.startedAt)
	switch {
	case b.episode.checkFailed: // An earlier check has failed, so no cache serves them.
		return true
	case now.Sub(b.checkWaitedAt) < maxCheckDelay: // The same stretch of bad records continues.
		return true
	case b.lastClass == Unavailable:
		return waited >= excess*unavailableDelayPerRecord
	}
	return waited >= min(excess*checkDelayPerRecord, maxCheckDelay)
}

type checkKey struct{}

// WithCheck returns the context for a check: a call whose output is discarded, and that only shows whether the service
// works.
func WithCheck(ctx context.Context) context.Context {
	return context.WithValue(context.WithValue(ctx, guardKey{}, nil), checkKey{}, true)
}

// IsCheck reports whether a handler was called for a check, which it must not serve from a cache.
func IsCheck(ctx context.Context) bool { return ctx.Value(checkKey{}) != nil }

// ErrHoldsState is how a handler rejects a check that would change the state of a running process. The check then shows nothing.
var ErrHoldsState = errors.New("the process holds state for its keys")

type exitedError struct{ error }

func (e exitedError) Unwrap() error { return e.error }

// MarkExited marks a failure that has ended a process of a service that keeps state. A check can then run in its place.
func MarkExited(err error) error { return exitedError{err} }

// HasExited reports whether MarkExited was applied to an error in the chain of err.
func HasExited(err error) bool {
	_, ok := errors.AsType[exitedError](err)
	return ok
}
