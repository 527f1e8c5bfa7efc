package load

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
)

// Pace injects faults into the work of one simulated node. The node's handlers, tap and sink consult it, and a scenario
// uses it to stall them (Hold), slow them down (Stretch), make them defer records (Refuse), or make the handlers fail
// (Break). Faults may overlap, so each kind is counted. A Pace is safe for concurrent use.
type Pace struct {
	busyFaults  atomic.Int64 // active faults that make work fail with a request to retry later
	breakFaults atomic.Int64 // active faults that make the handlers fail every record

	// mu protects the fields below.
	mu              sync.Mutex
	holds           int           // calls to Hold that are not yet released
	released        chan struct{} // closed while holds is 0
	slowdown        float64       // the factor by which work takes longer
	slowdownChanged chan struct{} // closed and replaced when slowdown changes
}

// NewPace returns a Pace without faults.
func NewPace() *Pace {
	p := &Pace{released: make(chan struct{}), slowdown: 1, slowdownChanged: make(chan struct{})}
	close(p.released)
	return p
}

// Hold blocks all new work until each call to Hold has been matched by a call to Release.
func (p *Pace) Hold() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.holds++; p.holds == 1 {
		p.released = make(chan struct{})
	}
}

// Release undoes one Hold.
func (p *Pace) Release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.holds--; p.holds == 0 {
		close(p.released)
	}
}

// Stretch multiplies the time that work takes by factor. It also affects work that is in progress.
func (p *Pace) Stretch(factor float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.slowdown *= factor
	close(p.slowdownChanged)
	p.slowdownChanged = make(chan struct{})
}

// Refuse adds delta to the number of active busy faults. While there are any, work fails with a request to retry later.
func (p *Pace) Refuse(delta int) { p.busyFaults.Add(int64(delta)) }

// Break adds delta to the number of active faults that make the handlers fail every record.
func (p *Pace) Break(delta int) { p.breakFaults.Add(int64(delta)) }

// Broken reports whether the handlers must currently fail every record.
func (p *Pace) Broken() bool { return p.breakFaults.Load() > 0 }

var errBusy = errors.New("the scenario has it refused")

// admit blocks while work is on hold. It then returns a retryable error if a busy fault is active.
func (p *Pace) admit(ctx context.Context) error {
	if err := p.Wait(ctx); err != nil {
		return err
	}
	if p.busyFaults.Load() > 0 {
		return stream.Retry(0, errBusy)
	}
	return nil
}

// Wait blocks while work is on hold, or until ctx is done.
func (p *Pace) Wait(ctx context.Context) error {
	for {
		p.mu.Lock()
		held, released := p.holds > 0, p.released
		p.mu.Unlock()
		if !held {
			return nil
		}
		if err := wait.For(ctx, released); err != nil {
			return err
		}
	}
}

// applySlowdown sleeps until the work that began at start, and has just finished, has taken slowdown times as long. It
// then blocks while work is on hold.
func (p *Pace) applySlowdown(ctx context.Context, start time.Time) error {
	workTime := time.Since(start)
	for {
		p.mu.Lock()
		remaining := time.Duration(p.slowdown*float64(workTime)) - time.Since(start)
		changed := p.slowdownChanged
		p.mu.Unlock()
		if remaining <= 0 {
			return p.Wait(ctx)
		}
		select {
		case <-time.After(remaining):
		case <-changed:
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// Work calls do under the current faults. It may block or fail before the call, and may block after a successful one.
func (p *Pace) Work(ctx context.Context, do func() error) error {
	if err := p.admit(ctx); err != nil {
		return err
	}
	start := time.Now()
	if err := do(); err != nil {
		return err
	}
	return p.applySlowdown(ctx, start)
}
