package runner

import (
	"context"
	"time"

	"weir/internal/base/wait"
)

// preloadDelay lets a record that arrives with the announcement of the input start the role's first process, so that a single
// record does not cause two.
const preloadDelay = 100 * time.Millisecond

// A preloader is a handler that can start a process ahead of its first record.
type preloader interface{ Preload(ctx context.Context) }

// preloadOnInput waits until a tap upstream has read a record. It then passes that news on, and lets the role's function load
// while the roles before it are still loading theirs. A role with a response cache may need no call, and loads nothing.
func (rr *roleRunner) preloadOnInput() {
	if wait.For(rr.ctx, rr.inlet.InputStarted()) != nil {
		return
	}
	if rr.outlet != nil {
		rr.outlet.AnnounceInput()
	}
	if h, ok := rr.cfg.Handler.(preloader); ok && !rr.cfg.Remembers && wait.Sleep(rr.ctx, preloadDelay) == nil && !rr.inlet.Halted() {
		h.Preload(rr.ctx)
	}
}
