package stream

import (
	"context"
	"fmt"
	"runtime/debug"
	"sync"
	"time"
)

// The deadline of a handler is one of progress: a handler may take as long as it likes while something happens. When a
// handler misses its deadline, its context ends and its records have failed, whether the handler returns or not. It keeps
// its goroutine and the memory of its batch until it returns. Neither the role nor the role's end waits for that.

// deadlineLookMax is how late a missed deadline is seen at most.
const deadlineLookMax = time.Second

// progress is what a handler has done of a batch. Two of them are only compared.
type progress struct {
	steps          uint64 // calls of Progress
	outputs, nacks int
	left           int32 // un-acked outputs
}

// snapshot returns the progress of a batch. waiting says that an output waits for credit, which is not the handler's
// fault.
func (b *Batch) snapshot() (p progress, waiting bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p.steps = b.steps.Load()
	for i, e := range b.emitters[:len(b.Records)] {
		p.outputs += e.ordinal + e.errs + len(e.unrouted)
		if e.nack != nil {
			p.nacks++
		}
		p.left += b.trees[i].outstanding()
	}
	return p, b.sending > 0
}

// watchdog watches over one call of a handler.
type watchdog struct {
	in    *Inlet
	b     *Batch
	miss  context.CancelCauseFunc // ends the handler's context
	every time.Duration
	timer *time.Timer

	mu   sync.Mutex
	last progress
	idle time.Duration // since last, counted in looks: a look that is late, since this process stood still, counts as one
	over bool          // the handler has returned
	dead bool          // it missed its deadline

	settled chan struct{} // closed when its batch is, if it missed its deadline
}

// watched calls the handler under the role's deadline. It reports false when the handler missed the deadline: then the batch
// is settled, and the goroutine no longer counts as a handler loop.
func (in *Inlet) watched(ctx context.Context, b *Batch) (err error, ok bool) {
	if in.recall(ctx, b) {
		return nil, true
	}
	if in.cfg.Deadline <= 0 && b.link != nil {
		return in.share.handle(ctx, b), true
	}
	if in.cfg.Deadline <= 0 {
		return b.handle(ctx), true
	}
	handling, miss := context.WithCancelCause(ctx)
	defer miss(nil)
	w := &watchdog{in: in, b: b, miss: miss, every: min(in.cfg.Deadline/8+1, deadlineLookMax), settled: make(chan struct{})}
	w.last, _ = b.snapshot()
	w.mu.Lock()
	w.timer = time.AfterFunc(w.every, func() { w.look(ctx) }) // stopped when the handler returns, or finds that
	w.mu.Unlock()
	err = b.handle(handling)
	w.mu.Lock()
	w.over = true
	w.timer.Stop()
	dead := w.dead
	w.mu.Unlock()
	if dead {
		<-w.settled
	}
	return err, !dead
}

// handle calls the handler; a panic is its error.
func (b *Batch) handle(ctx context.Context) (err error) {
	defer func() {
		if p := recover(); p != nil {
			b.in.cfg.Log.Error("handler panicked", "role", b.in.cfg.Role, "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("the handler panicked: %v", p)
		}
	}()
	if b.call.store != nil {
		return b.handleTaped(ctx)
	}
	return b.in.cfg.Handler.Handle(ctx, b)
}

// look checks whether there was progress. It looks again later, or gives the handler up.
func (w *watchdog) look(ctx context.Context) {
	w.mu.Lock()
	if w.over {
		w.mu.Unlock()
		return
	}
	w.idle += w.every
	if p, waiting := w.b.snapshot(); waiting || p != w.last {
		w.last, w.idle = p, 0
	}
	dead := w.idle >= w.in.cfg.Deadline
	if w.dead = dead; !dead {
		w.timer.Reset(w.every)
	}
	w.mu.Unlock()
	if dead {
		w.miss(fmt.Errorf("no progress for %v", w.in.cfg.Deadline))
		w.in.giveUp(ctx, w.b)
		close(w.settled)
	}
}

// giveUp settles the batch of a handler that missed its deadline, and lets the role start another handler loop.
func (in *Inlet) giveUp(ctx context.Context, b *Batch) {
	defer in.group.Done()
	in.cfg.Hooks.Sometimes("a handler misses its deadline")
	b.close(fmt.Errorf("no progress for %v", in.cfg.Deadline))
	in.settle(ctx, b)
	in.mu.Lock()
	in.pool.loops--
	in.pool.stuck++
	in.retire(b)
	stuck := in.pool.stuck
	in.more.Signal()
	in.mu.Unlock()
	if stuck >= in.pool.most() && ctx.Err() == nil {
		in.cfg.Log.Error("as many handlers hang as the role has", "role", in.cfg.Role, "handlers", stuck)
	}
}

// returned notes that a handler that was given up has returned; its goroutine ends.
func (in *Inlet) returned(b *Batch) {
	b.release()
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.pool.stuck--; in.pool.stuck == 0 {
		in.stash.freeDisk()
	}
	in.more.Signal()
}
