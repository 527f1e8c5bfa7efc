package breaker

import "context"

// A Guard gives a handler access to the breaker of its role. The inlet sees only the result of an entire batch, so a handler
// that makes several calls for one reports them as they end. R is the type of a record. Lines are numbered from 1.
type Guard[R any] interface {
	// Succeeded reports a successful call for a record, or for some of its lines.
	Succeeded(r *R)
	// CallFailed reports a failed call for a record. A handler that then fails the record passes the decision on with MarkDecided,
	// or else the inlet reports the failure again.
	CallFailed(r *R, err error) Decision
	// LineFailed reports that a line of a block has failed by itself. If it returns an error, the line must not become a dead
	// letter, and the handler must fail the block with that error.
	LineFailed(block *R, line int, text []byte, lineErr error) error
	// ProbeBlock returns nil unless the breaker wants a single line of the block as its probe. It then passes that line to
	// call, which must report a success itself, and returns the error with which the handler must fail the block.
	ProbeBlock(ctx context.Context, block *R, call func(line int, text []byte) error) error
	// HoldsBack reports whether a call for r must not start, because the breaker is open and r is not its probe.
	HoldsBack(r *R) bool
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

func (noGuard[R]) Succeeded(*R)                                                  {}
func (noGuard[R]) CallFailed(*R, error) Decision                                 { return Decision{} }
func (noGuard[R]) LineFailed(*R, int, []byte, error) error                       { return nil }
func (noGuard[R]) ProbeBlock(context.Context, *R, func(int, []byte) error) error { return nil }
func (noGuard[R]) HoldsBack(*R) bool                                             { return false }
