package breaker

import (
	"context"
	"time"
)

// A PauseRelay passes the pauses that an endpoint asks for between the nodes of a role. It is safe for concurrent use.
type PauseRelay interface {
	// Announce asks the other nodes to send no request before the given time.
	Announce(until time.Time)
	// PausedUntil returns the end of the latest pause that another node has announced, or the zero time.
	PausedUntil() time.Time
}

type pauseRelayKey struct{}

// WithPauseRelay returns a context for a handler that carries r.
func WithPauseRelay(ctx context.Context, r PauseRelay) context.Context {
	return context.WithValue(ctx, pauseRelayKey{}, r)
}

// PauseRelayOf returns the PauseRelay in a handler's context, or else one without other nodes.
func PauseRelayOf(ctx context.Context) PauseRelay {
	if r, ok := ctx.Value(pauseRelayKey{}).(PauseRelay); ok {
		return r
	}
	return noRelay{}
}

type noRelay struct{}

func (noRelay) Announce(time.Time)     {}
func (noRelay) PausedUntil() time.Time { return time.Time{} }
