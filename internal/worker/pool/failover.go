package pool

// The pool moves the tasks of a suspect process itself. A sender could not choose the process, and its backoff would double
// with each broken one.

import (
	"context"
	"slices"
	"time"

	"weir/internal/record/takeover"
)

// failedTask is a task with the errors that its records get if it goes back to its caller.
type failedTask struct {
	Unanswered
	readErr, unreadErr error
}

// nack fails each record with its error, and ends the task.
func (f *failedTask) nack() {
	for i := range f.Records {
		if i < f.ReadRecords {
			f.Nack(i, f.readErr)
		} else {
			f.Nack(i, f.unreadErr)
		}
	}
	f.Done()
}

// isolateRetries has the further attempts of the records of t run alone.
func (p *Pool) isolateRetries(t *Task) {
	for i := range t.Records {
		p.crashedRecords.Add(t.Records[i].ID)
	}
}

// failOver starts a goroutine that gives a failed task to a working process other than that of s. It nacks the records
// instead once no such process is to be expected.
func (p *Pool) failOver(ctx context.Context, s *slot, f failedTask) {
	retry := f.Task
	if retry.isMovable = false; f.ReadRecords > 0 {
		retry.wasMoved, retry.isCounted = true, false
	}
	p.failovers.Go(func() {
		for ctx.Err() == nil && p.mayHaveWorkingSibling(s) {
			var queue chan<- Task // nil blocks
			if sibling := p.workingSibling(s); sibling != nil {
				queue = sibling.tasks
			}
			select {
			case queue <- retry:
				return
			case <-time.After(MinBackoff): // the sibling may have failed since
			case <-ctx.Done():
			}
		}
		f.nack()
	})
}

// Requeue starts a goroutine that gives movable tasks, which a process has not started, to whichever process has space.
// Those that none takes soon go back to their senders.
func (p *Pool) Requeue(ctx context.Context, tasks []Task) {
	for i := range tasks {
		if t := &tasks[i]; t.isCounted {
			for k := range t.Records {
				p.Calls.Withdraw(&t.Records[k])
			}
			t.isCounted = false
		}
	}
	p.failovers.Go(func() {
		overdue := time.NewTicker(takeover.MaxWait)
		defer overdue.Stop()
		for len(tasks) > 0 {
			select {
			case p.queueFor(&tasks[0].Records[0]) <- tasks[0]:
				tasks = tasks[1:]
			case <-overdue.C:
				tasks = slices.DeleteFunc(tasks, p.returnIfOverdue)
			case <-ctx.Done():
				tasks[0].NackAll(context.Cause(ctx))
				tasks = tasks[1:]
			}
		}
	})
}

// forwardTasks retires a slot. It passes all its tasks to successor, until ctx is done.
func (q *Queue) forwardTasks(ctx context.Context, successor *slot) {
	q.pool.log.Warn("a process keeps failing, so another takes over its keys", "slot", q.slot.index, "successor", successor.index)
	for q.receive(ctx, nil) {
		select {
		case successor.tasks <- *q.pending:
			q.pending = nil
		case <-ctx.Done():
			q.nackPending(context.Cause(ctx))
			return
		}
	}
}
