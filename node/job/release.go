package job

import (
	"context"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
)

// window is how many jobs the tap has open.
const window = 256

// releaseLoop sets the window of the backlog, and tells it the time when a job is due, until ctx is done.
func (r *reader) releaseLoop(ctx context.Context) {
	for look := time.Tick(lookEvery); ctx.Err() == nil; {
		moved := r.tap.log.Moved()
		jobs, now := r.tap.jobs(), time.Now().UnixMilli()
		if jobs.Backlog.Len() > 0 && (jobs.Window != window || jobs.Backlog.WakeMS() <= now) {
			_ = r.tap.log.Propose(ctx, state.Release(r.tap.pipeline, window, now)) // the next look repeats it
			_ = wait.Sleep(ctx, lookEvery)                                         // the loop looks at ctx
			continue
		}
		select {
		case <-moved:
		case <-look:
		case <-ctx.Done():
		}
	}
}
