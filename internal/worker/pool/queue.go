package pool

// A record in a program's pipe is out of weir's reach: no idle process can take it, no stop or cancellation can withdraw
// it, and a crash may be blamed on it. Work therefore waits in the pool:
//
//  1. A slot receives a task only if its session has space.
//  2. A task without a key moves on to the least loaded process that could take it.
//  3. The session takes only as many of the task's records as it has space for.

import (
	"context"
	"time"

	"weir/internal/worker/proc"
)

// No event shows that a program has read its pipe, so the writer polls. The pause doubles from minPipePoll to
// maxPipePoll, and a response ends it early.
const (
	minPipePoll = 250 * time.Microsecond
	maxPipePoll = 32 * time.Millisecond
)

// Queue gives tasks to the processes of one slot. While a process runs, only its writer may call methods that use the
// pending task.
type Queue struct {
	pool *Pool
	slot *slot
	// pending was received from the pool, but not taken. It outlives a process. Only AwaitReady may find it nil at a start.
	pending *Task

	conn         *proc.Conn
	health       *Health
	hasTaken     bool   // the current process has taken a task
	filesVersion uint64 // of the pool, when the current process was created
}

// Space says how much may be written to a process now.
type Space struct {
	Records      int  // at most those of the pending task, if there is one
	NeedsPolling bool // there is no space, and that may change without a response
}

// SpaceForAll is the space of a process that takes any task as a whole.
func SpaceForAll(pending *Task) Space {
	if pending == nil {
		return Space{Records: 1}
	}
	return Space{Records: len(pending.Records)}
}

// AwaitRecords waits until there is a pending task that no other process should get, and measure finds space for some of its
// records. It returns their number, or 0 if the process accepts no more input or ctx is done. measure may get nil.
func (q *Queue) AwaitRecords(ctx context.Context, measure func(pending *Task) Space) int {
	defer q.slot.wantsTask.Store(false)
	for pause := minPipePoll; !q.conn.IsClosing() && ctx.Err() == nil; {
		if q.pending != nil && q.pending.isLoadOnly {
			q.health.RecordInconclusive()
			new(q.Take(1)).Done()
		}
		space := measure(q.pending)
		q.slot.isFull.Store(space.Records == 0)
		q.slot.wantsTask.Store(q.pending == nil)

		var moves taskMoves
		if q.pending != nil && q.pending.isMovable {
			moves.offerTo = q.pool.lessLoadedSibling(q.slot)
		}
		if moves.offerTo == nil && space.Records > 0 {
			if q.pending != nil {
				return space.Records
			}
			moves.shared, moves.own = q.pool.sharedTasks, q.slot.tasks
		}
		var poll <-chan time.Time
		if space.NeedsPolling || moves.offerTo != nil {
			poll = time.After(pause)
		} else if q.pending != nil { // Another process may become free before this one responds.
			poll = time.After(maxPipePoll)
		}
		switch q.awaitChange(ctx, moves, poll) {
		case writerWoken:
			pause = minPipePoll
		case pollElapsed:
			pause = min(2*pause, maxPipePoll)
			if q.pending != nil && q.pool.returnIfOverdue(*q.pending) {
				q.pending = nil
			}
		case outputEnded:
			return 0
		}
	}
	return 0
}

// taskMoves says how the pending task may change. Each nil field rules one way out.
type taskMoves struct {
	shared, own <-chan Task
	offerTo     *slot
}

// queueEvent is why awaitChange has returned.
type queueEvent int

const (
	otherEvent queueEvent = iota
	taskGivenAway
	writerWoken
	pollElapsed
	outputEnded
)

// awaitChange blocks until one of moves has happened, or until there is a reason to decide on them again.
func (q *Queue) awaitChange(ctx context.Context, moves taskMoves, poll <-chan time.Time) queueEvent {
	var siblingTasks chan<- Task
	var offered Task
	if moves.offerTo != nil {
		siblingTasks, offered = moves.offerTo.tasks, *q.pending
	}
	select {
	case t := <-moves.shared:
		q.pending = &t
	case t := <-moves.own:
		q.pending = &t
	case siblingTasks <- offered:
		q.pending = nil
		return taskGivenAway
	case <-q.conn.WriterWakeups():
		return writerWoken
	case <-poll:
		return pollElapsed
	case <-q.conn.ReaderDone():
		return outputEnded
	case <-ctx.Done():
	}
	return otherEvent
}

// Pending returns the task from which Take takes, or nil.
func (q *Queue) Pending() *Task { return q.pending }

// Take removes the first count records from the pending task, and returns them as a task.
func (q *Queue) Take(count int) Task {
	head, total := *q.pending, len(q.pending.Records)
	q.pending, q.hasTaken = nil, true
	if count < total {
		q.pending = new(head.Slice(count, total))
		head.Records = head.Records[:count]
	}
	return head
}

// LeaveToNextProcess returns the unsent rest of the last task that was taken, after the process has exited.
func (q *Queue) LeaveToNextProcess(rest Task) {
	rest.isCounted = false
	q.pending = &rest
}

// NeedsNewProcess reports whether the pending task must not go to the current process: that is broken or too large, or the
// role's files have changed. A change counts only at the start of a submission, because the rest stays with its process.
func (q *Queue) NeedsNewProcess() bool {
	isOutdated := q.pending.offset == 0 && q.filesVersion != q.pool.filesVersion.Load()
	return isOutdated || q.hasTaken && (q.health.needsReplacement(q.pending) || q.health.hasOutgrownMemory(q.pending))
}

// SetInFlight tells the other slots how many records the process has. It may be called from any goroutine.
func (q *Queue) SetInFlight(records int) { q.slot.inFlightRecords.Store(int32(records)) }

// IsWaitingForTask reports whether the process has space, and no task for it. It may be called from any goroutine.
func (q *Queue) IsWaitingForTask() bool { return q.slot.wantsTask.Load() && !q.slot.isFull.Load() }

// nackPending fails the pending task, if there is one.
func (q *Queue) nackPending(err error) {
	if q.pending != nil {
		q.pending.NackAll(err)
		q.pending = nil
	}
}

// receive blocks until there is a pending task, while the slot has no process. shared may be nil. It returns false if ctx is
// done first.
func (q *Queue) receive(ctx context.Context, shared <-chan Task) bool {
	if q.pending != nil {
		return true
	}
	select {
	case t := <-shared:
		q.pending = &t
	case t := <-q.slot.tasks:
		q.pending = &t
	case <-ctx.Done():
	}
	return q.pending != nil
}
