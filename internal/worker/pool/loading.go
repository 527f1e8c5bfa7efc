package pool

// A process that reports when it is ready gets no record before. It may load a model for minutes, so the task for which
// it was started must not depend on it:
//
//  1. If another process of the pool works, the task goes there.
//  2. Otherwise, if other nodes could take the task, it goes back to its sender after takeover.MaxWait.
//  3. If the role halts or the task's job ends, the task is withdrawn.
//
// The process keeps loading, and takes tasks as usual once it is ready.

import (
	"context"
	"errors"
	"slices"
	"time"

	"weir/internal/record/takeover"
	"weir/stream"
)

// ErrCannotLoad is in the chain of the exit reason of a process that never reported that it was ready. No record can be
// the cause.
var ErrCannotLoad = errors.New("cannot load")

// Load waits until some process is ready, and starts one if necessary. It makes no call. Its error is the one that a record
// would have got. ctx is the context of a handler.
func (p *Pool) Load(ctx context.Context) error { return p.load(ctx, ctx, p.sharedTasks) }

// LoadProcess is Load for the process with the given index. callerCtx is the context of a handler.
func (p *Pool) LoadProcess(ctx, callerCtx context.Context, process int) error {
	return p.load(ctx, callerCtx, p.slots[process].tasks)
}

// IsLoaded reports whether the process with the given index is running, and has reported that it is ready.
func (p *Pool) IsLoaded(process int) bool {
	live := p.slots[process].live.Load()
	return live != nil && live.conn.LoadTime() > 0
}

// Preload starts one process, unless the pool has one or has had a response. It does not wait until that is ready.
func (p *Pool) Preload(ctx context.Context) {
	if p.HasResponded() || slices.ContainsFunc(p.slots, func(s *slot) bool { return s.live.Load() != nil }) {
		return
	}
	// The process withdraws the task at once. While it held one, it would return no record to another node.
	withdrawn, cancel := context.WithCancel(ctx)
	cancel()
	_ = p.load(ctx, withdrawn, p.sharedTasks) // If the function cannot load, the first record reports that.
}

func (p *Pool) load(ctx, callerCtx context.Context, queue chan Task) error {
	var result loadResult
	s := &submission{results: &result, callerCtx: callerCtx, submittedAt: time.Now(), isLoadOnly: true}
	s.open.Add(1)
	select {
	case queue <- Task{Records: []stream.Record{{Attempt: 1}}, submission: s}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	s.open.Wait()
	return result.err
}

// loadResult implements Results for the task of Load, which has no outputs.
type loadResult struct {
	Results
	err error
}

func (r *loadResult) Nack(_ int, err error) { r.err = err }

// AwaitReady blocks the writer until the reader has called MarkReady and WakeWriter. It returns false if the process
// accepts no more input, or ctx is done.
func (q *Queue) AwaitReady(ctx context.Context) bool {
	q.slot.isLoading.Store(true)
	defer q.slot.isLoading.Store(false)
	poll := time.NewTicker(maxPipePoll)
	defer poll.Stop()
	for q.conn.LoadTime() == 0 {
		if q.conn.IsClosing() || ctx.Err() != nil {
			return false
		}
		var moves taskMoves
		switch sibling := q.pool.readySibling(q.slot); {
		case q.pending == nil:
			if moves.own = q.slot.tasks; sibling == nil { // The tasks that wait for any process need the same checks.
				moves.shared = q.pool.sharedTasks
			}
		case q.withdrawPending(sibling == nil):
			continue
		case q.pending.isLoadOnly && time.Since(q.pending.submittedAt) < takeover.MaxWait:
			// The processes of a pool tend to be ready together, and the batch that follows is best run by this one.
		case !q.pending.hasKey():
			moves.offerTo = sibling
		}
		switch q.awaitChange(ctx, moves, poll.C) {
		case taskGivenAway:
			q.health.RecordInconclusive()
		case outputEnded:
			return false
		}
	}
	return true
}

// readySibling returns a slot whose process is ready and seems to work, or nil. A failed record may be waiting to be tried
// in a loading process, so that keeps its own task until another slot has had an outcome.
func (p *Pool) readySibling(loading *slot) *slot {
	for _, s := range p.slots {
		live, history := s.live.Load(), s.history()
		if isReady := s != loading && live != nil && live.conn.LoadTime() > 0; isReady && history.HasOutcome && !history.IsSuspect() {
			return s
		}
	}
	return nil
}

// withdrawPending applies rules 2 and 3, and reports whether it has nacked the pending task.
func (q *Queue) withdrawPending(mayLeaveNode bool) bool {
	t := q.pending
	err := stream.Sleep(t.callerCtx, 0)
	if t.isBatch() && t.callerCtx.Err() != nil { // Only the caller of one record has given up.
		err = nil
	}
	isOverdue := time.Since(t.submittedAt) >= takeover.MaxWait
	if err == nil && mayLeaveNode && isOverdue && !t.hasKey() && takeover.IsPossible(t.callerCtx) {
		err = stream.Retry(0, takeover.ErrLoading)
	}
	if err != nil {
		q.nackPending(err)
		q.health.RecordInconclusive()
	}
	return err != nil
}
