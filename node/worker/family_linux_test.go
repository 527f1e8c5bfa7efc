//go:build linux && !portable

package worker

import (
	"context"
	"testing"
)

// Such a process has no parent, group or variable that leads to its program.
func TestCancelEndsAnOrphanWithoutEnvironment(t *testing.T) {
	const marked = `while grep -q '^Max file locks *unlimited' /proc/$$/limits; do :; done; `
	ctx, cancel := context.WithCancel(t.Context())
	w, done := run(t, ctx, "exec 3>$WATCH; "+marked+"(env -i "+runaway()+" &); sleep 600", &fakeEmitter{})
	w.line(t)
	cancel()
	<-done
	w.end(t)
}
