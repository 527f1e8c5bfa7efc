package batching

import (
	"testing"
	"time"

	"weir/stream/internal/meter"
)

func TestOnlyFastRecordsGetBulkBatches(t *testing.T) {
	p := HandlerPool{Config: Config{Capacity: 1000}, Bulk: true, BusyRecords: 500}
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
			p.RecordServiceTime(1, step.took)
		}
		if got, _ := p.BatchLimits(MaxRecords); got != step.want {
			t.Errorf("%s: got %d, want %d", step.why, got, step.want)
		}
	}
}

type pausedBulkHandler struct{}

func (pausedBulkHandler) TakesGroups() bool { return false }

func TestHandlerCanPauseBulkBatches(t *testing.T) {
	p := HandlerPool{Config: Config{Capacity: 1000, Handler: pausedBulkHandler{}}, Bulk: true, consecutiveFast: minFastRecordsForBulk}
	if got, _ := p.BatchLimits(MaxRecords); got != 1 {
		t.Errorf("got a batch of %d records, want 1", got)
	}
}

// Each handler loop retains the buffers of its largest batch, and a role may have a thousand loops.
func TestFewIdleLoopsRetainBulkBuffers(t *testing.T) {
	for _, c := range []struct {
		groups        bool
		largest, left int
	}{{true, 100, maxIdleBulkLoops}, {true, 1, 1000}, {false, 100, 1000}} {
		p := HandlerPool{Bulk: c.groups, Loops: 1004, Idle: 1000}
		for range 1000 {
			p.RemoveSurplusLoop(c.largest)
		}
		if p.Idle != c.left || p.Loops != c.left+4 {
			t.Errorf("%+v: %d loops are left, of which %d are idle", c, p.Loops, p.Idle)
		}
	}
}

type sequentialBulkHandler struct{ hasDefaultCapacity bool }

func (h sequentialBulkHandler) HasDefaultCapacity() bool { return h.hasDefaultCapacity }

func (sequentialBulkHandler) TakesGroups() bool  { return true }
func (sequentialBulkHandler) IsSequential() bool { return true }

func TestBatchesOfSequentialHandler(t *testing.T) {
	for name, c := range map[string]struct {
		hasDefaultCapacity bool
		procs              int
		callTime           time.Duration
		wantBatch          int
		wantCapacity       int
	}{
		"cheap calls":                {true, 2, 20 * time.Microsecond, 256, 1024},
		"cheap calls, capacity set":  {false, 2, 20 * time.Microsecond, 32, 128},
		"quick calls":                {true, 2, 2 * time.Millisecond, 50, 200},
		"quick calls, long in queue": {true, 2, 8 * time.Millisecond, 12, 128},
		"slow calls, many processes": {true, 64, 200 * time.Millisecond, 1, 128},
	} {
		p := HandlerPool{Config: Config{Capacity: 128, Handler: sequentialBulkHandler{c.hasDefaultCapacity}},
			Meter: meter.NewUtilization(), Bulk: true, BusyRecords: 128}
		p.Meter.Handlers = c.procs
		for range 2 * minFastRecordsForSequential {
			p.RecordServiceTime(1, 128*c.callTime/time.Duration(c.procs))
		}
		p.BusyRecords = c.wantCapacity - c.wantBatch
		if got, _ := p.BatchLimits(MaxRecords); got != c.wantBatch || !p.CanStartBatch() {
			t.Errorf("%s: got a batch of %d, can start: %v; want %d, true", name, got, p.CanStartBatch(), c.wantBatch)
		}
		if p.BusyRecords++; p.CanStartBatch() {
			t.Errorf("%s: a batch can start beside %d records, where only a part of it fits", name, p.BusyRecords)
		}
	}
}
