package stream

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyFastRecordsGetBulkBatches(t *testing.T) {
	p := handlerPool{cfg: &InletConfig{Capacity: 1000}, bulk: true, busyRecords: 500}
	for _, step := range []struct {
		why     string
		records int
		took    time.Duration
		want    int
	}{
		{"a few quick records prove nothing", 100, 10 * time.Millisecond, 1},
		{"the records of two milliseconds", minFastRecordsForBulk, 10 * time.Millisecond, 100},
		{"a quarter of the capacity at most", 200, 100 * time.Microsecond, 250},
		{"one slow record ends it", 1, time.Second, 1},
	} {
		for range step.records {
			p.recordServiceTime(1, step.took)
		}
		if got, _ := p.batchLimits(maxBatchRecords); got != step.want {
			t.Errorf("%s: got %d, want %d", step.why, got, step.want)
		}
	}
}

type pausedBulkHandler struct{ Handler }

func (pausedBulkHandler) TakesGroups() bool { return false }

func TestHandlerCanPauseBulkBatches(t *testing.T) {
	p := handlerPool{cfg: &InletConfig{Capacity: 1000, Handler: pausedBulkHandler{}}, bulk: true, consecutiveFast: minFastRecordsForBulk}
	if got, _ := p.batchLimits(maxBatchRecords); got != 1 {
		t.Errorf("got a batch of %d records, want 1", got)
	}
}

func TestSlowProcessesQueueFewRecords(t *testing.T) {
	in := NewInlet(InletConfig{Capacity: 512, HandlerLoops: 2, Procs: 2, Budget: NewBudget(0)})
	for _, step := range []struct {
		line time.Duration
		want uint64
	}{{0, 256}, {10 * time.Microsecond, 1024}, {100 * time.Millisecond, 256}} {
		if step.line > 0 {
			in.pool.recordServiceTime(1, step.line)
			in.stealer.onBatchFinished(new(Batch), 1, step.line)
		}
		if got := in.credit.MinTotal; got != step.want {
			t.Errorf("with lines of %v the least credit is %d, want %d", step.line, got, step.want)
		}
	}
}

// Each handler loop retains the buffers of its largest batch, and a role may have a thousand loops.
func TestFewIdleLoopsRetainBulkBuffers(t *testing.T) {
	for _, c := range []struct {
		groups        bool
		largest, left int
	}{{true, 100, maxIdleBulkLoops}, {true, 1, 1000}, {false, 100, 1000}} {
		p := handlerPool{bulk: c.groups, loops: 1004, idle: 1000}
		for range 1000 {
			p.removeSurplusLoop(c.largest)
		}
		if p.idle != c.left || p.loops != c.left+4 {
			t.Errorf("%+v: %d loops are left, of which %d are idle", c, p.loops, p.idle)
		}
	}
}

func TestSurplusLoopExitsInsteadOfWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // here, any wait is reported as a deadlock
		in := NewInlet(InletConfig{Capacity: 1000, Budget: NewBudget(0)})
		in.pool.bulk, in.pool.loops, in.pool.idle = true, 100, 100
		if in.takeBatch(t.Context(), &Batch{emitters: make([]*recordEmitter, 2)}) || in.pool.loops != 99 {
			t.Errorf("%d of 100 loops are left", in.pool.loops)
		}
	})
}
