package admission

import (
	"context"
	"sync/atomic"
	"time"

	"weir/stream/datapath"
	"weir/stream/internal/errclass"
)

// Halting stops a slow role without wasting expensive calls, for example when a node leaves or a run is interrupted. A
// halted role starts no new calls, but finishes those in flight. The records that it has not started are never acked,
// so they either go to another node or are read again by the next run. Cheap roles ignore a halt; meter.CallCost
// decides which roles are slow.

// Halt is the Rule that stops a slow role from starting calls. Protected by Inlet.mu.
type Halt struct {
	mu     *Mutex
	isSlow func() bool
	onHalt func()

	requested datapath.Halt
	ctx       context.Context // done while the role starts no calls
	cancel    context.CancelFunc

	intakeStopped atomic.Bool // StopIntake was called; needs no lock
}

// NewHalt returns the rule of a role that is not halted. onHalt is called when the role stops starting calls. Both functions run
// with mu held.
func NewHalt(mu *Mutex, isSlow func() bool, onHalt func()) *Halt {
	return &Halt{mu: mu, isSlow: isSlow, onHalt: onHalt}
}

// Allowance lets a halted role take records only in order to return them.
func (h *Halt) Allowance(s State) int {
	holdsQueue := s.IsHalted && (h.requested == datapath.HaltHolding || !s.CanReturn)
	if holdsQueue || h.intakeStopped.Load() {
		return 0
	}
	return Unlimited
}

// OnCallStart marks the call if the role has halted.
func (*Halt) OnCallStart(c *Call, s State, _ time.Time) {
	c.IsHalted = s.IsHalted
}

// IsActive reports whether the role has stopped starting calls.
func (h *Halt) IsActive() bool { return h.requested != datapath.HaltNone && h.ctx.Err() != nil }

// Request sets the mode. datapath.HaltNone resumes the role.
func (h *Halt) Request(mode datapath.Halt) {
	if h.requested != mode {
		h.requested = mode
		h.updateContext()
		h.mu.WakeDispatcher()
	}
}

// IsRequested reports whether a halt is requested, even if the role is cheap and ignores it.
func (h *Halt) IsRequested() bool { return h.requested != datapath.HaltNone }

// StopIntake permanently stops the role from taking records, even if it is cheap. It needs no lock.
func (h *Halt) StopIntake() { h.intakeStopped.Store(true) }

// IsIntakeStopped reports whether StopIntake was called. It needs no lock.
func (h *Halt) IsIntakeStopped() bool { return h.intakeStopped.Load() }

// Reevaluate updates the halt after the duration of the role's calls has been measured again, because a role that had no
// measurement before may have turned out to be cheap.
func (h *Halt) Reevaluate() {
	if h.requested != datapath.HaltNone {
		h.updateContext()
		h.mu.WakeDispatcher()
	}
}

// updateContext cancels or replaces h.ctx, so that it is done exactly while a halt is requested and the role is slow.
func (h *Halt) updateContext() {
	shouldHalt := h.requested != datapath.HaltNone && h.isSlow()
	if h.ctx == nil || !shouldHalt && h.ctx.Err() != nil {
		h.ctx, h.cancel = context.WithCancel(context.Background())
	}
	if shouldHalt && h.ctx.Err() == nil {
		h.cancel()
		h.onHalt()
	}
}

// Context returns a context that is done while the role starts no calls. It acquires Inlet.mu.
func (h *Halt) Context() context.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.updateContext()
	return h.ctx
}

// Sleep implements rolectx.Sleeper. It acquires Inlet.mu.
func (h *Halt) Sleep(ctx context.Context, d time.Duration) error {
	haltCtx := h.Context()
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-haltCtx.Done():
		case <-ctx.Done():
		}
	}
	if ctx.Err() == nil && haltCtx.Err() != nil {
		return errclass.ErrHalted
	}
	return context.Cause(ctx)
}
