package pool

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"weir/internal/record/takeover"
	"weir/internal/worker/calls"
	"weir/stream"
)

// Results receives the outputs and errors of records by index. It is the subset of stream.Batch that a task needs.
type Results interface {
	To(i int) stream.Emitter // returns the emitter for the outputs of record i
	Nack(i int, err error)
}

// A Task is a sequence of adjacent records for one process. Its owner must end it exactly once, by Done or NackAll, or pass
// it on. The records are valid until then.
type Task struct {
	Records []stream.Record

	*submission
	offset    int  // the index of Records[0] in the submission
	isMovable bool // the task may move to a less loaded process
	wasMoved  bool // a suspect process has read it and failed, so its calls are repeats and its next failure counts
	isCounted bool // its calls are in the role's statistics
}

// submission is what the tasks of one Submit have in common.
type submission struct {
	results Results
	open    sync.WaitGroup // counts its tasks that have not ended
	// callerCtx is the context of the handler that waits for the tasks. It gives access to the role's breaker and halt.
	callerCtx   context.Context
	submittedAt time.Time
	countBatch  func() // counts the calls of a batch; nil for any other task
	isLoadOnly  bool   // the task needs a process that is ready, but no call

	permit   *takeover.Permit // nil unless the records may go back to their sender
	finisher *earlyFinisher   // nil unless the records can be finished one by one
}

// Unanswered is a task that a process has not completed.
type Unanswered struct {
	Task
	ReadRecords int  // how many of its records the process has begun to read
	HasOutput   bool // something may have been emitted, so no other process can take the task over
}

// Emitter returns the emitter for the outputs of Records[i].
func (t *Task) Emitter(i int) stream.Emitter { return t.results.To(t.offset + i) }

// Nack fails Records[i].
func (t *Task) Nack(i int, err error) { t.results.Nack(t.offset+i, err) }

// Done ends the task.
func (t *Task) Done() { t.open.Done() }

// EndTasks is Done for each task. Adjacent tasks of one submission share the cost.
func EndTasks(tasks []Task) {
	for from, to := 0, 1; from < len(tasks); to++ {
		if to == len(tasks) || tasks[to].submission != tasks[from].submission {
			tasks[from].open.Add(from - to)
			from = to
		}
	}
}

// NackAll fails all records, and ends the task.
func (t *Task) NackAll(err error) {
	for i := range t.Records {
		t.Nack(i, err)
	}
	t.Done()
}

// Slice returns a new task with Records[from:to]. Both tasks must be ended.
func (t *Task) Slice(from, to int) Task {
	part := *t
	part.Records, part.offset = t.Records[from:to], t.offset+from
	t.open.Add(1)
	return part
}

// Singles yields a task for each record. Those take the place of t, and each must be ended, so the caller must take all.
func (t *Task) Singles() iter.Seq2[int, Task] {
	return func(yield func(int, Task) bool) {
		t.open.Add(len(t.Records) - 1)
		single := *t
		for i := range t.Records {
			if single.Records, single.offset = t.Records[i:i+1], t.offset+i; !yield(i, single) {
				return
			}
		}
	}
}

// Context returns the context with which the task was submitted.
func (t *Task) Context() context.Context { return t.callerCtx }

// CanBeRequeued reports whether Pool.Requeue accepts the task: any process may get it, or its key selects the process.
func (t *Task) CanBeRequeued() bool {
	return t.isMovable || t.hasKey() && !t.isBatch() && !t.wasMoved
}

// isBatch reports whether the task comes from SubmitBatch.
func (t *Task) isBatch() bool { return t.countBatch != nil }

// hasKey reports whether any record of the task has a key, which ties it to the process that owns that key.
func (t *Task) hasKey() bool {
	return slices.ContainsFunc(t.Records, func(r stream.Record) bool { return r.KeySlot != 0 })
}

// AwaitCallAllowed is called immediately before the write, and waits for the role's rate limit. It fails if the role has
// halted, or the task's job has ended. The caller of SubmitBatch has made these checks for each line.
func (t *Task) AwaitCallAllowed() error {
	if t.isBatch() {
		return nil
	}
	var lines uint64
	for i := range t.Records {
		lines += calls.Needed(&t.Records[i], t.Records[i].Body)
	}
	return stream.PaceQueued(t.callerCtx, int(lines))
}

// CountCalls adds a task that is about to be written to the role's statistics, unless a process that never read it has
// done so. It counts the first few records, each with the result of callsOf. A batch is always counted in full.
func (p *Pool) CountCalls(t *Task, records int, callsOf func(*stream.Record) uint64) {
	switch {
	case t.isCounted:
	case t.isBatch():
		t.countBatch()
	default:
		for i := range records {
			p.Calls.Add(&t.Records[i], callsOf(&t.Records[i]), t.wasMoved)
		}
	}
	t.isCounted = true
}
