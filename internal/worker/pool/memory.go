package pool

// A long-running process may grow with each call, until the kernel kills it or its neighbors. If the role declares the
// memory of a process, the pool replaces one that has passed it, between two tasks and like any other clean exit. A
// process is kept instead if its successor would be as large, or would lack its state.

import (
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/bytesize"
	"weir/internal/base/platform"
	"weir/internal/worker/calls"
)

// measurementPauseFactor is how many times longer the pause after a measurement is than the measurement itself. Outside
// Linux, that runs ps. On Linux, it may have the kernel walk all pages, to find the shared ones.
const measurementPauseFactor = 50

// memoryLimit is the state of Program.MaxMemory that the processes of a pool share.
type memoryLimit struct {
	hasFitted atomic.Bool // some process was within the limit after its first task
	warnOnce  sync.Once
}

// processMemory is the state of Program.MaxMemory for one process.
type processMemory struct {
	isLimited         atomic.Bool // set after the first task, unless the process is kept at any size
	nextMeasurementAt time.Time   // owned by the writer
}

// measureFirstTask decides whether the limit applies to a process that has just completed t. A task of many calls says
// nothing about the size after one, if other processes were small enough.
func (h *Health) measureFirstTask(t *Task) {
	p := h.pool
	if p.MaxMemory == 0 {
		return
	}
	size := platform.TreeResidentBytes(h.conn.PID(), p.MaxMemory)
	isOneCall := t.isBatch() || len(t.Records) == 1 && calls.Needed(&t.Records[0], t.Records[0].Body) == 1
	if size <= p.MaxMemory {
		p.memoryLimit.hasFitted.Store(true)
	} else if isOneCall || !p.memoryLimit.hasFitted.Load() {
		p.warnOfSize(size, "it is that large after its first call")
		return
	}
	h.memory.isLimited.Store(true)
}

// hasOutgrownMemory reports whether the process must be replaced before next, because of its size.
func (h *Health) hasOutgrownMemory(next *Task) bool {
	if !h.memory.isLimited.Load() {
		return false
	}
	p, began := h.pool, time.Now()
	if began.Before(h.memory.nextMeasurementAt) {
		return false
	}
	size := platform.TreeResidentBytes(h.conn.PID(), p.MaxMemory)
	h.memory.nextMeasurementAt = began.Add(measurementPauseFactor * time.Since(began))
	switch {
	case size <= p.MaxMemory:
		return false
	case h.holdsKeyState.Load() || next.hasKey():
		h.memory.isLimited.Store(false)
		p.warnOfSize(size, "a new process would lack the state of its keys")
		return false
	}
	p.log.Info("process has passed its memory, and is replaced", "program", p.Name, "size", roundedSize(size))
	return true
}

func (p *Pool) warnOfSize(size int64, reason string) {
	p.memoryLimit.warnOnce.Do(func() {
		p.log.Warn("a process is larger than the role's memory, and is kept: raise memory", "program", p.Name,
			"size", roundedSize(size), "memory", bytesize.Bytes(p.MaxMemory).String(), "reason", reason)
	})
}

// roundedSize formats a size, rounded up to MiB.
func roundedSize(size int64) string { return bytesize.Bytes((size + 1<<20 - 1) >> 20 << 20).String() }
