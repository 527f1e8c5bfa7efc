package receive

import (
	"testing"
	"testing/synctest"
	"time"

	"weir/stream/datapath"
)

func TestSlowProcessesQueueFewRecords(t *testing.T) {
	in := NewInlet(InletConfig{Capacity: 512, HandlerLoops: 2, Procs: 2, Budget: datapath.NewBudget(0)})
	for _, step := range []struct {
		line time.Duration
		want uint64
	}{{0, 256}, {10 * time.Microsecond, 1024}, {100 * time.Millisecond, 256}} {
		if step.line > 0 {
			in.pool.RecordServiceTime(1, step.line)
			in.stealer.onBatchFinished(in.newBatch(), 1, step.line)
		}
		if got := in.credit.MinTotal; got != step.want {
			t.Errorf("with lines of %v the least credit is %d, want %d", step.line, got, step.want)
		}
	}
}

func TestSurplusLoopExitsInsteadOfWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // here, any wait is reported as a deadlock
		in := NewInlet(InletConfig{Capacity: 1000, Budget: datapath.NewBudget(0)})
		in.pool.Bulk, in.pool.Loops, in.pool.Idle = true, 100, 100
		if in.takeBatch(t.Context(), newDetachedBatch("a", "b")) || in.pool.Loops != 99 {
			t.Errorf("%d of 100 loops are left", in.pool.Loops)
		}
	})
}
