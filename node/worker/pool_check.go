package worker

// A breaker's check repeats a call that has succeeded. A long-running program may keep state for each key, such as a total,
// which must not include that record twice. A check with a key therefore needs a process of its own:
//
//  1. The pool marks the failure of a keyed record if the process has exited, since its slot is then empty.
//  2. Only after such a failure does the breaker make a check, which it sends to that slot.
//  3. The process is killed once it has responded. If its stdin were closed instead, it might store or print its state.

import (
	"context"
	"errors"

	"weir/internal/base/wait"
	"weir/internal/breaker"
)

// errCheckFinished is the reason for killing a process that has responded to a check with a key.
var errCheckFinished = errors.New("the check has finished")

func (t *task) isKeyedCheck() bool { return t.hasKey() && breaker.IsCheck(t.callerCtx) }

// killAfterCheck waits for the response to a check, kills the process, and returns once its stdin may be closed.
func (p *pooledProcess) killAfterCheck(ctx context.Context) {
	if p.waitUntil(ctx, func() bool { return p.inFlightBytes == 0 }) {
		p.kill(errCheckFinished)
		_ = wait.For(ctx, p.readerDone)
	}
}
