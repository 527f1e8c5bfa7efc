package breaker

import (
	"context"
	"time"
)

// A handler that bisects a block makes dead letters of single lines by itself, and the block then counts as handled. An
// outage would make every line fail. The handler therefore reports each line to the breaker through a Guard, and abandons
// the block if the service does not seem to work.

// A Guard gives a handler access to the breaker of its role. R is the type of a record.
type Guard[R any] interface {
	// Passed reports a successful call for a part of a block. That is no evidence if the handler has a cache.
	Passed(block *R, lines []byte, startedAt time.Time)
	// Called reports a successful call of a handler that has a cache.
	Called(r *R, startedAt time.Time)
	// LineFailed reports that a line of a block is about to become a dead letter. It may call the handler for a check. If it
	// returns an error, the handler must fail the block with that error.
	LineFailed(ctx context.Context, block *R, line []byte, lineErr error) error
	// Confirm is like LineFailed, and must be called before the block's dead letters are emitted. lineErr is the error of the
	// last one. lastLineFailed says that no later line of the block has shown that the service works.
	Confirm(ctx context.Context, block *R, lineErr error, lastLineFailed bool) error
	// SuspectsOutage reports whether the breaker is open.
	SuspectsOutage() bool
}

type guardKey struct{}

// WithGuard returns a context for a handler that carries g.
func WithGuard[R any](ctx context.Context, g Guard[R]) context.Context {
	return context.WithValue(ctx, guardKey{}, g)
}

// GuardOf returns the Guard in a handler's context. If there is none, it returns false and a Guard that allows everything.
func GuardOf[R any](ctx context.Context) (Guard[R], bool) {
	if g, ok := ctx.Value(guardKey{}).(Guard[R]); ok {
		return g, true
	}
	return noGuard[R]{}, false
}

type noGuard[R any] struct{}

func (noGuard[R]) Passed(*R, []byte, time.Time)                        {}
func (noGuard[R]) Called(*R, time.Time)                                {}
func (noGuard[R]) LineFailed(context.Context, *R, []byte, error) error { return nil }
func (noGuard[R]) Confirm(context.Context, *R, error, bool) error      { return nil }
func (noGuard[R]) SuspectsOutage() bool                                { return false }

// lineStreak counts the lines of blocks that have failed since the last success.
type lineStreak struct {
	count             int
	startedAt, lastAt time.Time
	needsSuccess      bool // the class of some failure does not allow blame without a later success
}

// succeed removes the failures that precede the start of a successful call. Of any later ones, only the last is known.
func (s *lineStreak) succeed(startedAt time.Time) {
	switch {
	case !s.lastAt.After(startedAt):
		*s = lineStreak{}
	case !s.startedAt.After(startedAt):
		s.count, s.startedAt = 1, s.lastAt
	}
}

// FailLine records that a line of a block has failed, and reports whether the block needs evidence that the service
// works before it continues.
func (b *Breaker) FailLine(class Class, now time.Time) (needsEvidence bool) {
	if class == Final {
		return false
	}
	if b.lines.count++; b.lines.count == 1 {
		b.lines.startedAt = now
	}
	b.successesInRow, b.lines.lastAt = 0, now
	b.lines.needsSuccess = b.lines.needsSuccess || class == Unavailable || class == Denied && !b.HasSucceeded()
	b.lastClass = class
	return b.isOpen || b.lines.count > b.streakLimit(now)
}

// LinesNeedEvidence reports whether the lines that have failed since the last success may become dead letters only after
// another success. With evenIfFew, that holds for any number of them.
func (b *Breaker) LinesNeedEvidence(evenIfFew bool) bool {
	return b.lines.count > 0 && (evenIfFew || b.isOpen || b.lines.needsSuccess || max(b.lines.count, len(b.streak)) > MaxIsolatedFailures)
}

// MayBlameLines reports whether a block's n last failed lines may become dead letters, although no success has followed them.
func (b *Breaker) MayBlameLines(n int) bool {
	return !b.isOpen && !b.lines.needsSuccess && max(n, b.lines.count)+len(b.streak) <= b.unprovenLimit()
}

// PassCheck is called before Succeed for a check. If a block has asked for the check, the next one is due after twice as
// many lines.
func (b *Breaker) PassCheck() {
	if !b.isOpen && b.lines.count > b.tolerance {
		b.raiseTolerance()
	}
}

// IsSuspect reports whether a record has failed with the given class, and a later call has succeeded without an outage in between.
func (b *Breaker) IsSuspect(id ID, class Class) bool {
	h, known := b.records[id]
	if h.class != class || h.onlySkipped && !h.failedAt.After(b.skipsVoidUntil) {
		return false
	}
	return known && (b.SucceededSince(h.failedAt) || b.SucceededSince(h.firstFailedAt))
}
