package step

// This file lets a step with state read lines as all others do.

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

// NewOperator compiles a step with state.
func NewOperator(cfg Config) (operator.Operator, error) {
	cfg.setDefaults()
	k := kindOf(&cfg.Settings)
	if k.operate == nil {
		return nil, fmt.Errorf("the step %s has no state", k.Name)
	}
	return k.operate(&cfg)
}

// destination takes what a worker makes of record i.
type destination interface {
	At(i int) string
	emit(ctx context.Context, i int, out stream.Out) error
	PoisonLine(ctx context.Context, i int, l stream.FailedLine) error
}

// toBatch is the destination of a step without state.
type toBatch struct{ *stream.Batch }

func (b toBatch) emit(ctx context.Context, i int, out stream.Out) error {
	return b.To(i).Emit(ctx, out)
}

// toTx is the destination of a step with state. Only one worker at a time may use it.
type toTx struct{ *operator.Tx }

func (t toTx) emit(_ context.Context, _ int, out stream.Out) error {
	t.Emit(out)
	return nil
}

func (t toTx) PoisonLine(_ context.Context, i int, l stream.FailedLine) error {
	t.FailLine(i, l)
	return nil
}

// crew is a worker for each core.
type crew []*worker

func newCrew(cfg *Config, newTaker func() taker) crew {
	c := make(crew, platform.WorkerCount())
	for i := range c {
		c[i] = newWorker(cfg, newTaker())
	}
	return c
}

// each calls work for the numbers below n, each with a worker that is free. A crew of one keeps their order.
func (c crew) each(ctx context.Context, n int, work func(w *worker, i int) error) error {
	var next atomic.Int64
	errs := make([]error, len(c))
	run := func(k int) {
		c[k].watchdog.start(ctx)
		defer c[k].watchdog.stop()
		for errs[k] == nil {
			i := int(next.Add(1)) - 1
			if i >= n {
				return
			}
			errs[k] = work(c[k], i)
		}
	}
	var group sync.WaitGroup
	for k := 1; k < min(len(c), n); k++ {
		group.Go(func() { run(k) }) // ended by the last number, or ctx
	}
	run(0)
	group.Wait()
	return cmp.Or(errs...)
}
