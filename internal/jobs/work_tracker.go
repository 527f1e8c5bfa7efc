package jobs

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
)

// Work describes a record of a job that a role is currently processing.
type Work struct {
	Pipeline string    `json:"pipeline"`
	Job      string    `json:"job"` // the job's ID
	Role     string    `json:"role"`
	Since    time.Time `json:"since"` // when processing started, by the node's clock
}

// WorkTracker records which jobs a node's roles are processing. The Raft log does not record
// that a job is running, because that would cost a commit for each role. Job listings query each node's tracker instead.
//
// The zero value is ready to use, and safe for concurrent use.
type WorkTracker struct {
	mu sync.Mutex

	batches map[*stream.Batch][]Work // the batches that handlers are processing; guarded by mu
}

// maxWorkItems is the maximum number of items that All returns.
const maxWorkItems = 1000

// All returns the work in progress, oldest first.
func (h *WorkTracker) All() (all []Work) {
	h.mu.Lock()
	for _, work := range h.batches {
		all = append(all, work...)
	}
	h.mu.Unlock()
	slices.SortFunc(all, func(a, b Work) int { return a.Since.Compare(b.Since) })
	return all[:min(len(all), maxWorkItems)]
}

// setWork records the work of a batch that a handler is processing. A nil work removes the batch.
func (h *WorkTracker) setWork(b *stream.Batch, work []Work) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if work == nil {
		delete(h.batches, b)
		return
	}
	if h.batches == nil {
		h.batches = make(map[*stream.Batch][]Work)
	}
	h.batches[b] = work
}

// Handler wraps next, the handler of a role in a pipeline with jobs, and tracks what it is processing.
//
// The wrapper also implements cancellation and timeouts. It drops a batch whose jobs have all ended, and cancels the
// context of next if they all end while next is running.
func (h *WorkTracker) Handler(log Log, pipeline, role string, next stream.Handler) stream.Handler {
	return &trackedHandler{h, log, pipeline, role, next}
}

// trackedHandler is the stream.Handler that WorkTracker.Handler returns.
type trackedHandler struct {
	tracker  *WorkTracker
	log      Log
	pipeline string
	role     string
	next     stream.Handler
}

// errJobEnded is the cause with which a handler's context is cancelled.
var errJobEnded = errors.New("the job has ended")

func (h *trackedHandler) Handle(ctx context.Context, b *stream.Batch) error {
	var work []Work
	jobNumbers := make([]uint64, len(b.Records))
	for i := range b.Records {
		r := &b.Records[i]
		if len(r.Parts) > 0 { // a merged record belongs to the job of its parts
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
	// Start polling only if the handler is slow. The polling goroutine exits when stop is called.
	watchTimer := time.AfterFunc(jobCheckInterval, func() { h.cancelWhenEnded(ctx, jobNumbers, stop) })
	defer watchTimer.Stop()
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
	p, _ := h.log.State().Pipeline(h.pipeline)
	return !slices.ContainsFunc(numbers, func(n uint64) bool { return !hasEnded(p.Jobs, n) })
}
