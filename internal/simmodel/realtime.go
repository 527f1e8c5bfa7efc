package simmodel

import (
	"context"
	"sync"
)

// RealTime runs programs for a simulation. Virtual time passes only while all its goroutines wait for each other, so one that reads the
// pipe of an idle process would stop it for ever. Such goroutines therefore run outside, and virtual time stands still during each call.
type RealTime struct{ calls chan func() }

// NewRealTime must be called in real time, and so must Run.
func NewRealTime() *RealTime { return &RealTime{calls: make(chan func())} }

// Run starts a goroutine for each call until ctx is done. The callers wait for them.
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

// do calls f in real time. It waits by a mutex, since a channel or a WaitGroup that is made here would belong to virtual time.
func (t *RealTime) do(f func()) {
	var running sync.Mutex
	running.Lock()
	t.calls <- func() {
		defer running.Unlock()
		f()
	}
	running.Lock()
}

// call calls f in real time, with a context that ends when ctx does.
func (t *RealTime) call(ctx context.Context, f func(context.Context) error) (err error) {
	outer, cancel := context.WithCancel(context.WithoutCancel(ctx)) // Its channel is made at the first use, which is f's.
	defer t.do(cancel)
	defer context.AfterFunc(ctx, func() { t.do(cancel) })()
	t.do(func() { err = f(outer) })
	return err
}

// start runs f in real time while virtual time passes. stop ends it, and waits for it.
func (t *RealTime) start(f func(context.Context) error) (stop func()) {
	var running sync.WaitGroup
	outer, cancel := context.WithCancel(context.Background()) // stop ends it.
	t.do(func() {
		running.Go(func() { _ = f(outer) }) // Its error is that of the context.
	})
	return func() {
		t.do(cancel)
		t.do(running.Wait)
	}
}
