package pool

// Quick records are submitted together, and their results leave together. If the submission lasts, as when its calls have
// become slow or one of them hangs, the pool settles its records one by one instead.

import (
	"context"
	"errors"
	"sync"
	"time"

	"weir/internal/record/takeover"
	"weir/stream"
)

// finishDelay is how long the successful records of a submission wait for the others. Quick ones need less, even in a queue.
const finishDelay = 250 * time.Millisecond

// ErrTaskSplit is the result of the records that a session has not started, because their task had become slow. Only a
// task in lockstep is split, and its caller must submit those records again.
var ErrTaskSplit = errors.New("the task was split after a slow call")

// Settler is implemented by Results whose records can be settled before the others of their submission. It has the methods
// of stream.Batch. Only records that come with a takeover.Permit are returned.
type Settler interface {
	Finish(ctx context.Context, i int)
	ReturnUnstarted(i int)
}

// earlyFinisher finishes the successful records of one Submit, once that has lasted for finishDelay.
type earlyFinisher struct {
	timer *time.Timer
	done  chan struct{} // closed when the timer's goroutine exits

	mu        sync.Mutex
	changed   sync.Cond
	succeeded []int // indexes of the records that wait to be finished
	isStopped bool
}

// startFinisher returns the finisher for a submission of count records, or nil if it needs none.
func (p *Pool) startFinisher(ctx context.Context, count int, results Results) *earlyFinisher {
	settler, canSettle := results.(Settler)
	if !canSettle || count == 1 {
		return nil
	}
	f := &earlyFinisher{done: make(chan struct{}), succeeded: make([]int, 0, count)}
	f.changed.L = &f.mu
	f.timer = time.AfterFunc(finishDelay, func() {
		defer close(f.done)
		for indexes := f.take(); indexes != nil; indexes = f.take() {
			if p.BeforeFinish != nil && p.BeforeFinish(ctx) != nil {
				return // The caller of Submit meets the same error.
			}
			for _, i := range indexes {
				settler.Finish(ctx, i)
			}
		}
	})
	return f
}

// take waits for records to finish. It returns nil once the finisher is stopped.
func (f *earlyFinisher) take() (indexes []int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.succeeded) == 0 && !f.isStopped {
		f.changed.Wait()
	}
	if !f.isStopped {
		indexes, f.succeeded = f.succeeded, nil
	}
	return indexes
}

// stop returns when no more records are being finished. f may be nil.
func (f *earlyFinisher) stop() {
	if f == nil || f.timer.Stop() {
		return
	}
	f.mu.Lock()
	f.isStopped = true
	f.changed.Signal()
	f.mu.Unlock()
	<-f.done
}

// MarkSucceeded records that the task's only record has all its outputs. The task must still be ended.
func (t *Task) MarkSucceeded() {
	f, index := t.finisher, t.offset
	if f == nil {
		return
	}
	if subset, isSubset := t.results.(*Subset); isSubset {
		index = subset.indexes[index]
	}
	f.mu.Lock()
	f.succeeded = append(f.succeeded, index)
	f.mu.Unlock()
	f.changed.Signal()
}

// ReturnIfUnjournaled ends a task that is about to be written, if it was taken for quick calls, and so has no output journal,
// although calls have become slow. It reports whether it has done so.
func (p *Pool) ReturnIfUnjournaled(t Task) bool {
	if !takeover.MissesJournal(t.callerCtx) {
		return false
	}
	if t.finisher != nil && t.hasKey() { // The inlet itself retries such records, when their batch has ended.
		t.NackAll(stream.Retry(0, takeover.ErrBusy))
		return true
	}
	return t.permit != nil && p.returnUnstarted(t)
}

// returnIfOverdue ends a task that no process has started, if it has waited for a function's busy processes while other nodes
// could take it. It reports whether it has done so.
func (p *Pool) returnIfOverdue(t Task) bool {
	isOverdue := t.permit != nil && p.CallSlots().Calls > 0 && time.Since(t.submittedAt) >= takeover.MaxWait
	return isOverdue && t.permit.IsPossible() && p.returnUnstarted(t)
}

// returnUnstarted gives the records of a task back to their sender, and ends it. It reports false if they must stay.
func (p *Pool) returnUnstarted(t Task) bool {
	settler, canReturn := t.results.(Settler)
	if !canReturn || !t.isMovable {
		return false
	}
	for i := range t.Records {
		settler.ReturnUnstarted(t.offset + i)
	}
	t.Done()
	return true
}
