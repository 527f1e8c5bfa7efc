//go:build linux && !portable

package worker

import (
	"context"
	"testing"

	"weir/internal/worker/workertest"
)

// Such an orphan cannot be traced to its program by its parent, its process group or its environment.
func TestCancelEndsAnOrphanWithoutEnvironment(t *testing.T) {
	const marked = `while grep -q '^Max file locks *unlimited' /proc/$$/limits; do :; done; `
	ctx, cancel := context.WithCancel(t.Context())
	w, done := runWatched(t, ctx, "exec 3>$WATCH; "+marked+"(env -i "+detachedCommand()+" &); sleep 600", &workertest.Emitter{})
	w.ReadLine(t)
	cancel()
	<-done
	w.AwaitExit(t)
}
