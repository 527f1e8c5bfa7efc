package remember

import (
	"context"
	"sync/atomic"
	"time"

	"weir/internal/record/takeover"
	"weir/internal/worker/longrun"
	"weir/internal/worker/pool"
	"weir/stream"
)

// lineCoalescer keeps a fast long-running program busy when its role uses the response cache. Without it, each line that
// misses the cache would be sent to the program by itself.
//
// Coalescing works like a group commit. Every call must acquire the semaphore Handler.callSlots. A line that
// acquires it becomes the leader of a task, and takes along the lines that are still waiting for the semaphore.
type lineCoalescer struct {
	target       *longrun.Handler
	waiting      chan waitingLine // unbuffered; whoever receives a line must report its outcome
	nanosPerLine atomic.Int64     // time per line in the last task; 0 if unknown
}

// waitingLine is a line that waits for the semaphore, and can join the task of a leader instead.
type waitingLine struct {
	line      *lineRequest
	succeeded chan bool // capacity 1
}

// canCoalesce reports whether r may share a task with other lines. A record from a keyed edge, which has a nonzero
// KeySlot, must go to a particular process. A file, or a record that has failed before, is sent alone. c may be nil.
func (c *lineCoalescer) canCoalesce(r *stream.Record) bool {
	return c != nil && r.KeySlot == 0 && r.Attempt == 1 && !r.IsFile()
}

// callWithWaiters sends the leader and some waiting lines to a process. ranAlone reports that no line joined. If a shared
// task fails, the line at fault is unknown, so each must be retried alone.
func (c *lineCoalescer) callWithWaiters(ctx context.Context, leader *lineRequest) (ranAlone bool, err error) {
	lines := taskLines{leader}
	for _, w := range c.takeWaiters() {
		lines = append(lines, w.line)
		defer func() { w.succeeded <- err == nil }()
	}
	records := make([]stream.Record, len(lines))
	for i, l := range lines {
		records[i] = l.record
	}
	startedAt := time.Now()
	err = c.target.HandleRecords(ctx, records, lines)
	c.nanosPerLine.Store(int64(time.Since(startedAt)) / int64(len(lines)))
	for _, l := range lines {
		if err == nil && l.Err != pool.ErrTaskSplit {
			err = l.Err
		}
	}
	return len(lines) == 1, err
}

// takeWaiters takes as many waiting lines as fit into TargetTaskDuration along with the leader. It does not block.
func (c *lineCoalescer) takeWaiters() (waiters []waitingLine) {
	perLine := time.Duration(c.nanosPerLine.Load())
	for perLine > 0 && time.Duration(len(waiters)+2)*perLine <= longrun.TargetTaskDuration { // +2: the leader and the next waiter
		select {
		case w := <-c.waiting:
			waiters = append(waiters, w)
		default:
			return waiters
		}
	}
	return waiters
}

// taskLines is the lines of one task. The process pool reports each line's outputs and error to it, by index.
type taskLines []*lineRequest

// To returns the emitter for the outputs of line i.
func (ls taskLines) To(i int) stream.Emitter { return ls[i] }

func (ls taskLines) Nack(i int, err error) { ls[i].Err = err }

// callCoalesced makes the call for a line that may share a task, as the leader or as a waiter. done is false if the
// shared task failed, and the line must be retried alone.
func (h *Handler) callCoalesced(ctx context.Context, l *lineRequest) (done bool, err error) {
	w := waitingLine{l, make(chan bool, 1)}
	overdue, stop := l.permit(ctx).Overdue()
	defer stop()
	select {
	case <-overdue:
		return true, stream.Retry(0, takeover.ErrBusy)
	case h.coalescer.waiting <- w:
		takeover.Claim(ctx)       // The line has a call now, so its record no longer counts as unstarted.
		return <-w.succeeded, nil // ignores ctx, because the task uses the record until it completes
	case <-ctx.Done():
		return true, context.Cause(ctx)
	case h.callSlots <- struct{}{}:
	}
	defer func() { <-h.callSlots }()
	// Wait for the rate limit, and until the cache is reachable to store the response.
	if err := l.awaitCallAllowed(ctx); err != nil {
		return true, err
	}
	takeover.Claim(ctx) // The task may have the lines of other handlers, so the pool must not return it.
	ranAlone, err := h.coalescer.callWithWaiters(ctx, l)
	return ranAlone || err == nil, err
}
