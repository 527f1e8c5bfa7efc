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

// Work is a record of a job that a role is working on.
type Work struct {
	Pipeline string    `json:"pipeline"`
	Job      string    `json:"job"` // its ID
	Role     string    `json:"role"`
	Since    time.Time `json:"since"` // by the clock of the node
}

// Hands tracks the jobs that the roles of a node are working on. The zero value is ready for use. Its methods may be called concurrently.
type Hands struct {
	mu sync.Mutex

	batches map[*stream.Batch][]Work
}

// workMax is how many records All returns at most.
const workMax = 1000

// All returns what the roles are working on, the oldest first.
func (h *Hands) All() (all []Work) {
	h.mu.Lock()
	for _, some := range h.batches {
		all = append(all, some...)
	}
	h.mu.Unlock()
	slices.SortFunc(all, func(a, b Work) int { return a.Since.Compare(b.Since) })
	return all[:min(len(all), workMax)]
}

// set notes what a handler is working on; nil means that it has returned.
func (h *Hands) set(b *stream.Batch, work []Work) {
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

// Handler returns a handler for a role of a pipeline with jobs. It calls next, and notes what next is working on. If all jobs of a batch
// end before next returns, the context of next ends. Records of ended jobs come to nothing.
func (h *Hands) Handler(log Log, pipeline, role string, next stream.Handler) stream.Handler {
	return &worker{h, log, pipeline, role, next}
}

type worker struct {
	running  *Hands
	log      Log
	pipeline string
	role     string
	next     stream.Handler
}

// errEnded is why the context of a handler ends early.
var errEnded = errors.New("the job has ended")

func (w *worker) Handle(ctx context.Context, b *stream.Batch) error {
	var work []Work
	numbers := make([]uint64, len(b.Records))
	for i := range b.Records {
		r := &b.Records[i]
		if len(r.Parts) > 0 {
			r = &r.Parts[0]
		}
		numbers[i] = NumberOf(r)
		if numbers[i] > 0 {
			work = append(work, Work{Pipeline: w.pipeline, Job: r.Header[HeaderJob], Role: w.role, Since: time.Now()})
		}
	}
	if w.ended(numbers) {
		return nil
	}
	w.running.set(b, work)
	defer w.running.set(b, nil)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	look := time.AfterFunc(lookEvery, func() { w.stopEnded(ctx, numbers, stop) }) // ended by stop
	defer look.Stop()
	return w.next.Handle(ctx, b)
}

// stopEnded calls stop when all jobs have ended, unless ctx is done before.
func (w *worker) stopEnded(ctx context.Context, numbers []uint64, stop context.CancelCauseFunc) {
	for !w.ended(numbers) {
		if wait.Sleep(ctx, lookEvery) != nil {
			return
		}
	}
	stop(errEnded)
}

// ended reports whether all jobs have ended. A number of 0 is no job.
func (w *worker) ended(numbers []uint64) bool {
	p, _ := w.log.State().Pipeline(w.pipeline)
	return !slices.ContainsFunc(numbers, func(n uint64) bool { return !over(p.Jobs, n) })
}
