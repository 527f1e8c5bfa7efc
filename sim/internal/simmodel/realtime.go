package simmodel

import (
	"context"
	"sync"
)

// RealTime lets a simulation in virtual time run external programs.
//
// A simulation runs in a "bubble" of testing/synctest, a group of goroutines with a virtual clock. That clock advances
// only while all of them are blocked on each other. Waiting for I/O does not count as that, so a goroutine that reads
// the pipe of an idle process would stop the clock forever. RealTime runs such code on goroutines outside the bubble.
// Virtual time stands still for the duration of each call.
type RealTime struct{ calls chan func() }

// NewRealTime returns a RealTime. Both NewRealTime and Run must be called outside virtual time.
func NewRealTime() *RealTime { return &RealTime{calls: make(chan func())} }

// Run starts a goroutine outside the bubble for each function that is passed to execute, until ctx is done. Run does not
// wait for those goroutines, because execute does.
func (t *RealTime) Run(ctx context.Context) {
	for {
		select {
		case call := <-t.calls:
			go call()
		case <-ctx.Done():
			return
		}
	}
}

// execute calls f in real time, and waits for it. It waits on a mutex, because a channel or a WaitGroup that is created
// here would belong to the bubble, and goroutines outside the bubble must not use those.
func (t *RealTime) execute(f func()) {
	var running sync.Mutex
	running.Lock()
	t.calls <- func() {
		defer running.Unlock()
		f()
	}
	running.Lock()
}

// callWithContext calls f in real time, with a context that is canceled when ctx is.
func (t *RealTime) callWithContext(ctx context.Context, f func(context.Context) error) (err error) {
	// realCtx is detached from ctx, whose Done channel belongs to the bubble. Its own channel is created on first use, which
	// is outside the bubble.
	realCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer t.execute(cancel)
	defer context.AfterFunc(ctx, func() { t.execute(cancel) })()
	t.execute(func() { err = f(realCtx) })
	return err
}

// startBackground starts f in real time, and returns without waiting, so that virtual time advances while f runs. stop
// cancels f and waits for it.
func (t *RealTime) startBackground(f func(context.Context) error) (stop func()) {
	var running sync.WaitGroup
	realCtx, cancel := context.WithCancel(context.Background()) // canceled by stop
	t.execute(func() {
		running.Go(func() { _ = f(realCtx) }) // the error is only that of the canceled context
	})
	return func() {
		t.execute(cancel)
		t.execute(running.Wait)
	}
}
