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

// Pace is the fault injector for the work of one simulated node. The node's handlers, tap and sink consult it before and
// after they work. A scenario injects four kinds of fault through it:
//
//   - Hold stalls all work, until Release.
//   - Stretch slows work down.
//   - Refuse makes the node act busy: work fails with a request to retry later.
//   - Break makes the handlers fail every record.
//
// Faults of the same kind may overlap, and their effect lasts until the last one has ended. A Pace is safe for
// concurrent use.
type Pace struct {
	busyFaults  atomic.Int64 // active faults that make work fail with a request to retry later
	breakFaults atomic.Int64 // active faults that make the handlers fail every record

	// mu protects the fields below.
	mu              sync.Mutex
	stalls          int           // calls to Hold that are not yet released
	unstalled       chan struct{} // closed while stalls is 0
	slowdown        float64       // the factor by which work takes longer
	slowdownChanged chan struct{} // closed and replaced when slowdown changes
}

// NewPace returns a Pace without faults.
func NewPace() *Pace {
	p := &Pace{unstalled: make(chan struct{}), slowdown: 1, slowdownChanged: make(chan struct{})}
	close(p.unstalled)
	return p
}

// Hold stalls all new work until each call to Hold has been matched by a call to Release.
func (p *Pace) Hold() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stalls++; p.stalls == 1 {
		p.unstalled = make(chan struct{})
	}
}

// Release undoes one Hold.
func (p *Pace) Release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stalls--; p.stalls == 0 {
		close(p.unstalled)
	}
}

// Stretch multiplies the time that work takes by factor, including work that is in progress. To end the slowdown, call
// it again with 1/factor.
func (p *Pace) Stretch(factor float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.slowdown *= factor
	close(p.slowdownChanged)
	p.slowdownChanged = make(chan struct{})
}

// Refuse starts (delta 1) or ends (delta -1) a fault that makes work fail with a request to retry later.
func (p *Pace) Refuse(delta int) { p.busyFaults.Add(int64(delta)) }

// Break starts (delta 1) or ends (delta -1) a fault that makes the handlers fail every record.
func (p *Pace) Break(delta int) { p.breakFaults.Add(int64(delta)) }

// Broken reports whether the handlers must currently fail every record.
func (p *Pace) Broken() bool { return p.breakFaults.Load() > 0 }

var errBusy = errors.New("the scenario has it rejected")

// beforeWork blocks while work is stalled. It then returns a retryable error if a fault from Refuse is active.
func (p *Pace) beforeWork(ctx context.Context) error {
	if err := p.Wait(ctx); err != nil {
		return err
	}
	if p.busyFaults.Load() > 0 {
		return stream.Retry(0, errBusy) // 0: no particular delay is requested
	}
	return nil
}

// Wait blocks while work is stalled, or until ctx is done.
func (p *Pace) Wait(ctx context.Context) error {
	for {
		p.mu.Lock()
		stalled, unstalled := p.stalls > 0, p.unstalled
		p.mu.Unlock()
		if !stalled {
			return nil
		}
		if err := wait.For(ctx, unstalled); err != nil {
			return err
		}
	}
}

// afterWork applies the faults to work that began at start and has just finished. It sleeps until the total time is the
// work's real duration multiplied by p.slowdown, and then blocks while work is stalled.
func (p *Pace) afterWork(ctx context.Context, start time.Time) error {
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
	if err := p.beforeWork(ctx); err != nil {
		return err
	}
	start := time.Now()
	if err := do(); err != nil {
		return err
	}
	return p.afterWork(ctx, start)
}
