package step

// A stateless step runs as a stream.Handler, and a stateful one as an operator.Operator, which works within a
// transaction. This file lets both kinds share the type worker, which splits records into lines, runs the step on each,
// and buffers the outputs. This worker is a helper inside the process, unlike the workers that run external programs.

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"weir/internal/base/platform"
	"weir/internal/state/operator"
	"weir/stream"
)

// NewOperator returns the operator that runs the stateful step described by cfg.
func NewOperator(cfg Config) (operator.Operator, error) {
	cfg.setDefaults()
	k := kindOf(&cfg.Settings)
	if k.newOperator == nil {
		return nil, fmt.Errorf("the step %s has no state", k.Name)
	}
	return k.newOperator(&cfg)
}

// destination receives the outputs and dead letters that a worker produces. i is the index of the input record in its
// batch.
type destination interface {
	// At returns the location of record i in the tap's input: the numbers of its lines, and the name of their file if there
	// is one. A step needs it to identify a line that fails.
	At(i int) string
	emit(ctx context.Context, i int, out stream.Out) error
	// PoisonLine reports that one line of record i cannot be processed, and makes that line a dead letter.
	PoisonLine(ctx context.Context, i int, l stream.FailedLine) error
}

// batchDestination is the destination of a stateless step.
type batchDestination struct{ *stream.Batch }

func (b batchDestination) emit(ctx context.Context, i int, out stream.Out) error {
	return b.To(i).Emit(ctx, out) // To returns the emitter for the outputs of record i
}

// txDestination is the destination of a stateful step. Only one worker may use it at a time.
type txDestination struct{ *operator.Tx }

func (t txDestination) emit(_ context.Context, _ int, out stream.Out) error {
	t.Emit(out)
	return nil
}

func (t txDestination) PoisonLine(_ context.Context, i int, l stream.FailedLine) error {
	t.FailLine(i, l)
	return nil
}

// workerGroup is a set of workers that process a batch in parallel, normally one per core.
type workerGroup []*worker

func newWorkerGroup(cfg *Config, newProcessor func() lineProcessor) workerGroup {
	g := make(workerGroup, platform.WorkerCount())
	for i := range g {
		g[i] = newWorker(cfg, newProcessor())
	}
	return g
}

// forEach calls work for each index in [0, n), using whichever worker is free, and waits for all calls. A group with a
// single worker processes the indexes in order.
func (g workerGroup) forEach(ctx context.Context, n int, work func(w *worker, i int) error) error {
	var next atomic.Int64
	errs := make([]error, len(g))
	run := func(k int) {
		g[k].watchdog.start(ctx) // The watchdog interrupts the worker when ctx ends, or when a line takes too long.
		defer g[k].watchdog.stop()
		for errs[k] == nil {
			i := int(next.Add(1)) - 1
			if i >= n {
				return
			}
			errs[k] = work(g[k], i)
		}
	}
	var wg sync.WaitGroup
	for k := 1; k < min(len(g), n); k++ {
		wg.Go(func() { run(k) }) // exits after the last index, or when ctx is cancelled
	}
	run(0)
	wg.Wait()
	return cmp.Or(errs...)
}
