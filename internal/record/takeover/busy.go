package takeover

import (
	"context"
	"sync/atomic"
	"time"
)

// A handler may hold records that it cannot start: it took them before its role had other nodes, or while calls were quick.
// It returns those with ErrBusy after MaxWait, provided that it has made no call for their batch.

// MaxWait is how long a record waits in a handler for a process if other nodes could take it. Most functions load sooner.
const MaxWait = 500 * time.Millisecond

// ErrBusy is in the chain of the stream.Retry with which a handler returns a record that has waited for MaxWait. It matches
// ErrLoading, because nothing has failed in either case.
var ErrBusy error = busyError{}

type busyError struct{}

func (busyError) Error() string     { return "all processes are busy" }
func (busyError) Is(err error) bool { return err == ErrLoading }

// Permit is a handler's permission to return the records of its current batch. It is safe for concurrent use.
type Permit struct {
	IsGranted  atomic.Bool // set by the inlet for each batch that may go back
	IsPossible func() bool // reports whether a record that goes back now can wait where other nodes reach it
	HasQueued  func() bool // see the function of that name

	MissesJournal func() bool                         // see the function of that name; may be nil
	OnSlowCall    func(lines int, took time.Duration) // see ReportSlowCall; may be nil
}

type permitKey struct{}

// WithPermit returns the context for a handler whose batches p describes.
func WithPermit(ctx context.Context, p *Permit) context.Context {
	return context.WithValue(ctx, permitKey{}, p)
}

// Claim returns the permit of the handler whose context is ctx, or nil if it has none. A handler calls it before each call
// that it queues, and only the first gets the permit.
func Claim(ctx context.Context) *Permit {
	if p, ok := ctx.Value(permitKey{}).(*Permit); ok && p.IsGranted.Swap(false) {
		return p
	}
	return nil
}

// Peek is like Claim, for a wait that precedes the handler's first call. It leaves the permit to that call.
func Peek(ctx context.Context) *Permit {
	if p, ok := ctx.Value(permitKey{}).(*Permit); ok && p.IsGranted.Load() {
		return p
	}
	return nil
}

// Overdue returns a channel that is closed when records which start to wait now must go back. The caller must call stop
// when they no longer wait. If p is nil, so is the channel.
func (p *Permit) Overdue() (overdue <-chan struct{}, stop func()) {
	if p == nil {
		return nil, func() {}
	}
	due, isStopped := make(chan struct{}), new(atomic.Bool)
	var check func()
	check = func() {
		switch {
		case isStopped.Load():
		case p.IsPossible():
			close(due)
		default:
			time.AfterFunc(MaxWait, check)
		}
	}
	timer := time.AfterFunc(MaxWait, check)
	return due, func() {
		isStopped.Store(true)
		timer.Stop()
	}
}

// Send sends value on ch, unless ctx is done or the records that wait for it become overdue. p may be nil. The wait is a
// single select, so that senders keep their order.
func Send[T any](ctx context.Context, p *Permit, ch chan<- T, value T) error {
	select {
	case ch <- value:
		return nil
	default:
	}
	overdue, stop := p.Overdue()
	defer stop()
	select {
	case ch <- value:
		return nil
	case <-overdue:
		return ErrBusy
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
