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

// Pace controls how fast the handlers, the tap and the sink of one node work. It is safe for concurrent use.
type Pace struct {
	refusals atomic.Int64
	breaks   atomic.Int64

	mu     sync.Mutex
	holds  int
	open   chan struct{} // closed while holds is 0
	factor float64
	moved  chan struct{} // closed and replaced when factor changes
}

// NewPace returns a pace that changes nothing.
func NewPace() *Pace {
	p := &Pace{open: make(chan struct{}), factor: 1, moved: make(chan struct{})}
	close(p.open)
	return p
}

// Hold stops all new work until Release was called as often.
func (p *Pace) Hold() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.holds++; p.holds == 1 {
		p.open = make(chan struct{})
	}
}

// Release undoes one Hold.
func (p *Pace) Release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.holds--; p.holds == 0 {
		close(p.open)
	}
}

// Stretch multiplies the time that work takes.
func (p *Pace) Stretch(factor float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.factor *= factor
	close(p.moved)
	p.moved = make(chan struct{})
}

// Refuse adds to the number of faults that make all work fail for now. While it is not 0, records are to be tried later.
func (p *Pace) Refuse(by int) { p.refusals.Add(int64(by)) }

// Break adds to the number of faults that make the handlers fail every record.
func (p *Pace) Break(by int) { p.breaks.Add(int64(by)) }

// Broken reports whether the handlers fail every record now.
func (p *Pace) Broken() bool { return p.breaks.Load() > 0 }

var errRefused = errors.New("the scenario has it refused")

// ready blocks while there are holds. It fails if the work is to be tried later.
func (p *Pace) ready(ctx context.Context) error {
	if err := p.Wait(ctx); err != nil {
		return err
	}
	if p.refusals.Load() > 0 {
		return stream.Retry(0, errRefused)
	}
	return nil
}

// Wait blocks while there are holds.
func (p *Pace) Wait(ctx context.Context) error {
	for {
		p.mu.Lock()
		held, open := p.holds > 0, p.open
		p.mu.Unlock()
		if !held {
			return nil
		}
		if err := wait.For(ctx, open); err != nil {
			return err
		}
	}
}

// linger makes work that began at start take longer, by the present factor. Then it waits until there are no holds.
func (p *Pace) linger(ctx context.Context, start time.Time) error {
	took := time.Since(start)
	for {
		p.mu.Lock()
		more := time.Duration(p.factor*float64(took)) - time.Since(start)
		moved := p.moved
		p.mu.Unlock()
		if more <= 0 {
			return p.Wait(ctx)
		}
		select {
		case <-time.After(more):
		case <-moved:
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// Work calls do at this pace.
func (p *Pace) Work(ctx context.Context, do func() error) error {
	if err := p.ready(ctx); err != nil {
		return err
	}
	start := time.Now()
	if err := do(); err != nil {
		return err
	}
	return p.linger(ctx, start)
}
