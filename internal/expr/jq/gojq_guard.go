package jq

import (
	"context"
	"fmt"
	"runtime"
	"runtime/metrics"
	"time"
)

const (
	// maxHeapGrowthBytes, plus heapGrowthPerLineByte for each byte of the line, limits how much the heap may grow
	// during a Run: one call of Machine.Run, which evaluates one jq filter on one line.
	maxHeapGrowthBytes = 256 << 20
	// heapGrowthPerLineByte leaves space for gojq's decoded form of the line, and for one copy of it. The factor is sized
	// for a line that consists of small numbers, each of which takes far more memory than its text.
	heapGrowthPerLineByte = 64
	// stepsPerCheck is the number of steps, such as instructions of the gojq interpreter, between two checks of the limits.
	// It is small because memory can grow exponentially: a loop of ten instructions can double the size of a string.
	stepsPerCheck = 16
	// Once values of largeValueBytes may exist, the limits are checked every stepsPerCheckWhenLarge steps instead. A value
	// can double only once in that many steps.
	largeValueBytes, stepsPerCheckWhenLarge = 256 << 10, 4
	// heapCheckInterval is the minimum time between heap measurements. Ordinary lines finish sooner, and so never pay
	// for one.
	heapCheckInterval = time.Millisecond
)

// A resourceGuard stops a jq filter when its context ends or its memory grows without bound. It covers one Run at a
// time: one call of Machine.Run.
//
// The gojq interpreter has no memory limit, but it calls Done on its context before each instruction. The guard
// therefore implements context.Context, and counts each such call as a step. Filters that weir compiles to Go closures
// call countStep directly in their loops. Every few steps, the guard checks the real context and, less often, the size
// of the heap. It can measure only the heap of the entire process.
type resourceGuard struct {
	context.Context // the context of the current Run

	maxGrowthBytes uint64 // the fixed part of the limit, normally maxHeapGrowthBytes
	lineBytes      int
	steps          uint
	numChecks      uint  // the calls of check in this Run
	hasLargeValues bool  // the Run may hold values above largeValueBytes
	err            error // why the Run must stop, or nil

	measuredAt        time.Time     // when the heap was last measured, or the clock first read
	baselineHeapBytes uint64        // the first measurement of this Run; 0 until then
	gcThresholdBytes  uint64        // the heap size at which to force a collection and enforce the limit
	closedChan        chan struct{} // returned by Done once the Run must stop
}

func (g *resourceGuard) reset(ctx context.Context, lineBytes int) {
	g.Context, g.lineBytes, g.steps, g.err = ctx, lineBytes, 0, nil
	g.numChecks = 0
	g.hasLargeValues = lineBytes > largeValueBytes
}

// countStep counts one unit of work, and reports whether the Run may continue.
func (g *resourceGuard) countStep() bool {
	g.steps++
	if g.steps%stepsPerCheck == 0 || g.hasLargeValues && g.steps%stepsPerCheckWhenLarge == 0 {
		g.check()
	}
	return g.err == nil
}

// check sets g.err if the context has ended or the heap has grown too much. To keep short Runs cheap, the first
// call does not read the clock, and the second only starts the interval.
func (g *resourceGuard) check() {
	if g.err == nil {
		g.err = g.Context.Err()
	}
	g.numChecks++
	if g.numChecks == 1 {
		g.measuredAt, g.baselineHeapBytes = time.Time{}, 0
	} else if g.measuredAt.IsZero() {
		g.measuredAt = time.Now()
	} else if g.err == nil && time.Since(g.measuredAt) > heapCheckInterval {
		g.err, g.measuredAt = g.checkHeap(), time.Now()
	}
}

// checkHeap returns an error if the live heap has grown by more than allowedGrowth since its first measurement.
func (g *resourceGuard) checkHeap() error {
	allowed := g.allowedGrowth()
	size := heapBytes()
	if g.baselineHeapBytes == 0 {
		g.baselineHeapBytes, g.gcThresholdBytes = size, size+allowed
	}
	// Once the heap has grown by a small fraction of the allowance, assume that values may be large.
	g.hasLargeValues = g.hasLargeValues || size > g.baselineHeapBytes+allowed/32
	if size <= g.gcThresholdBytes {
		return nil
	}
	runtime.GC() // Garbage must not count against the limit.
	if size = heapBytes(); size > g.baselineHeapBytes+allowed {
		return g.memoryLimitError()
	}
	// Leave headroom, so that a Run near the limit does not force a collection at every measurement.
	g.gcThresholdBytes = max(g.gcThresholdBytes, size+allowed/4)
	return nil
}

func (g *resourceGuard) allowedGrowth() uint64 {
	return g.maxGrowthBytes + heapGrowthPerLineByte*uint64(g.lineBytes)
}

func (g *resourceGuard) memoryLimitError() error {
	return fmt.Errorf("the filter takes more than %d MiB of memory", g.allowedGrowth()>>20)
}

// abortPanic is the panic value with which a limit stops a Run from inside gojq. An ordinary error would not do,
// because a try in the filter could catch it. gojqScript.run recovers the panic.
type abortPanic struct{ error }

// abortIf aborts the Run with err if exceeded is true, and otherwise returns nil.
//
// The result exists for the convenience of the checks that run before costly jq builtins. Such a check returns nil to
// let the builtin proceed, so it can end with "return abortIf(...)".
func abortIf(exceeded bool, err error) any {
	if exceeded {
		panic(abortPanic{err})
	}
	return nil
}

// countStepOrAbort counts one step of a builtin that is depth levels deep in a value. It aborts the Run if the value is
// nested too deeply or the Run must stop.
func (g *resourceGuard) countStepOrAbort(depth int) {
	abortIf(depth > maxNestingDepth, errTooDeep)
	if !g.countStep() {
		panic(abortPanic{g.err})
	}
}

// checkAllocation aborts the Run if a builtin is about to allocate more bytes than the limit allows. Like abortIf, it
// otherwise returns nil.
func (g *resourceGuard) checkAllocation(bytes float64) any {
	if bytes > float64(g.allowedGrowth()) {
		panic(abortPanic{g.memoryLimitError()})
	}
	g.hasLargeValues = g.hasLargeValues || bytes > largeValueBytes
	return nil
}

func heapBytes() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// Done counts one instruction of gojq as a step. It returns a closed channel if the Run must stop, and nil
// otherwise.
func (g *resourceGuard) Done() <-chan struct{} {
	if g.countStep() {
		return nil
	}
	if g.closedChan == nil {
		g.closedChan = make(chan struct{})
		close(g.closedChan)
	}
	return g.closedChan
}

// Err returns the reason why the Run must stop, or nil.
func (g *resourceGuard) Err() error { return g.err }
