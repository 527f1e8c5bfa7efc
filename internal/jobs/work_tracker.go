package jobs

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/stream"
)

// Work describes a record that a role is currently processing, and the job from which that record descends.
type Work struct {
	Pipeline string    `json:"pipeline"`
	Job      string    `json:"job"` // the job's ID
	Role     string    `json:"role"`
	Since    time.Time `json:"since"` // when processing started, by the node's clock
}

// WorkTracker records which jobs a node's roles are processing. The Raft log does not record that a job is running,
// because that would cost a commit each time a job reaches another role. Job listings query each node's tracker instead.
//
// The zero value is ready to use, and safe for concurrent use.
type WorkTracker struct {
	mu sync.Mutex

	batches map[*stream.Batch][]Work // the batches that handlers are processing; guarded by mu
}

// maxWorkItems is the maximum number of items that All returns.
const maxWorkItems = 1000

// All returns the work in progress, oldest first.
func (t *WorkTracker) All() (all []Work) {
	t.mu.Lock()
	for _, work := range t.batches {
		all = append(all, work...)
	}
	t.mu.Unlock()
	slices.SortFunc(all, func(a, b Work) int { return a.Since.Compare(b.Since) })
	return all[:min(len(all), maxWorkItems)]
}

// setWork records the work of a batch that a handler is processing. A nil work removes the batch.
func (t *WorkTracker) setWork(b *stream.Batch, work []Work) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if work == nil {
		delete(t.batches, b)
		return
	}
	if t.batches == nil {
		t.batches = make(map[*stream.Batch][]Work)
	}
	t.batches[b] = work
}

// Handler wraps next, the handler of a role in a pipeline with jobs, and tracks what it is processing.
//
// A job can end while its records are still in flight, because it is cancelled or times out. The wrapper learns of that
// from raftLog. It drops a batch whose jobs have all ended, and cancels the context of next if they all end while next
// is running.
func (t *WorkTracker) Handler(raftLog Log, pipeline, role string, next stream.Handler) stream.Handler {
	return &trackedHandler{t, raftLog, pipeline, role, next}
}

// trackedHandler is the stream.Handler that WorkTracker.Handler returns.
type trackedHandler struct {
	tracker  *WorkTracker
	raftLog  Log
	pipeline string
	role     string
	next     stream.Handler
}

// errJobEnded is the cause with which a handler's context is cancelled. That is no failure of the role, whose breaker would
// otherwise delay the other jobs.
var errJobEnded = breaker.Mark(errors.New("the job has ended"), breaker.Neutral)

func (h *trackedHandler) Handle(ctx context.Context, b *stream.Batch) error {
	var work []Work
	jobNumbers := make([]uint64, len(b.Records))
	for i := range b.Records {
		r := &b.Records[i]
		// A record that a merge has assembled contains the outputs of the branches as Parts, and belongs to their job.
		if len(r.Parts) > 0 {
			r = &r.Parts[0]
		}
		jobNumbers[i] = NumberOf(r) // the number by which the Raft log knows the record's job, or 0 if it has no job
		if jobNumbers[i] > 0 {
			work = append(work, Work{Pipeline: h.pipeline, Job: r.Header[HeaderJob], Role: h.role, Since: time.Now()})
		}
	}
	if h.allEnded(jobNumbers) {
		return nil
	}
	h.tracker.setWork(b, work)
	defer h.tracker.setWork(b, nil)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	// Start polling for the end of the jobs only if next is still running after jobCheckInterval, so that a quick call needs
	// no goroutine. The polling goroutine exits when stop is called.
	pollTimer := time.AfterFunc(jobCheckInterval, func() { h.cancelWhenEnded(ctx, jobNumbers, stop) })
	defer pollTimer.Stop()
	return h.next.Handle(ctx, b)
}

// cancelWhenEnded polls the cluster's replicated state, and calls stop once all the jobs have ended. It returns early if
// ctx is done.
func (h *trackedHandler) cancelWhenEnded(ctx context.Context, numbers []uint64, stop context.CancelCauseFunc) {
	for !h.allEnded(numbers) {
		if wait.Sleep(ctx, jobCheckInterval) != nil {
			return
		}
	}
	stop(errJobEnded)
}

// allEnded reports whether all the jobs have ended. The number 0, for a record without a job, never counts as ended.
func (h *trackedHandler) allEnded(numbers []uint64) bool {
	p, _ := h.raftLog.State().Pipeline(h.pipeline)
	return !slices.ContainsFunc(numbers, func(n uint64) bool { return !hasEnded(p.Jobs, n) })
}
