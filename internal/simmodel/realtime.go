package simmodel

import (
	"context"
	"sync"
)

// RealTime lets a simulation in virtual time run external programs.
//
// Virtual time (testing/synctest) advances only while all goroutines in its bubble are blocked on each other. A
// goroutine that reads the pipe of an idle process would therefore stop it forever. RealTime runs such code on
// goroutines outside the bubble, and virtual time stands still for the duration of each call.
type RealTime struct{ calls chan func() }

// NewRealTime returns a RealTime. Both NewRealTime and Run must be called outside virtual time.
func NewRealTime() *RealTime { return &RealTime{calls: make(chan func())} }

// Run starts a goroutine for each call, until ctx is done. Each caller waits for its own goroutine.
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
// here would belong to the bubble.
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
	realCtx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // realCtx's Done channel is created on first use, outside the bubble.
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
