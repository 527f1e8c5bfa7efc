package step

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// looks is how often within a deadline a watchdog looks at its worker, at least.
	looks = 8
	// lookMax is how long an endless filter goes on at most after the context of Handle has ended.
	lookMax = 100 * time.Millisecond
)

// watchdog ends a filter that takes too long, at the price of one atomic addition for each line. A timer looks whether the worker is
// still at the same line, and then cancels the context that all lines share.
//
// A good line must not fail because the machine stood still. So time is counted in looks, and a look that is late counts as one. And a
// line has two tries: the first is ended early and proves nothing, since the context may have been cancelled for the line before, or while
// the worker waited for credit. Only the second try has the whole deadline, and fails the line.
type watchdog struct {
	deadline time.Duration
	lines    atomic.Uint64   // that were begun
	ctx      context.Context // of the filters; only the worker uses it
	parent   context.Context // of ctx; it never ends

	mu       sync.Mutex
	timer    *time.Timer
	cancel   context.CancelFunc // of ctx
	ended    <-chan struct{}    // of the context of Handle
	running  bool
	seen     uint64        // lines, at the last look
	idle     time.Duration // since lines has changed
	patience time.Duration // for this try
}

func (d *watchdog) every() time.Duration {
	return min(max(d.deadline/looks, time.Millisecond), lookMax)
}

// start begins to watch a call of Handle.
func (d *watchdog) start(ctx context.Context) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ended, d.running = ctx.Done(), true
	if d.timer == nil {
		d.parent = context.WithoutCancel(ctx)
		d.ctx, d.cancel = context.WithCancel(d.parent)
		d.timer = time.AfterFunc(d.every(), d.look) // it does not wait for anything
	} else {
		d.timer.Reset(d.every())
	}
	d.beginTry(d.deadline / looks)
}

func (d *watchdog) stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running = false
	d.timer.Stop()
}

// next notes that a line begins, and returns the context for its first try.
func (d *watchdog) next() context.Context {
	d.lines.Add(1)
	return d.ctx
}

// fired reports whether the context of the last try has ended.
func (d *watchdog) fired() bool { return d.ctx.Err() != nil }

// again is the second try of a line.
func (d *watchdog) again(try func(context.Context) error) error {
	d.mu.Lock()
	d.beginTry(d.deadline)
	d.mu.Unlock()
	err := try(d.next())
	if err != nil && d.fired() {
		err = fmt.Errorf("the filter has not ended after %v: raise deadline if it is only slow", d.deadline)
	}
	d.mu.Lock()
	d.beginTry(d.deadline / looks)
	d.mu.Unlock()
	return err
}

// beginTry gives the next lines a live context, and so much time each; under mu.
func (d *watchdog) beginTry(patience time.Duration) {
	if d.fired() {
		d.ctx, d.cancel = context.WithCancel(d.parent)
	}
	d.idle, d.patience = 0, patience
}

func (d *watchdog) look() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.running {
		return
	}
	if d.idle += d.every(); d.lines.Load() != d.seen {
		d.seen, d.idle = d.lines.Load(), 0
	}
	select {
	case <-d.ended:
		d.cancel()
	default:
		if d.idle > 0 && d.idle >= d.patience {
			d.cancel()
		}
	}
	d.timer.Reset(d.every())
}
