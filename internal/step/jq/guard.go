package jq

import (
	"context"
	"fmt"
	"runtime"
	"runtime/metrics"
	"time"
)

const (
	// growthBytesMax is how much the heap may grow during one Run, besides growthPerByte for each byte of the line.
	growthBytesMax = 256 << 20
	// growthPerByte covers gojq's values for a line of small numbers, and one copy of them.
	growthPerByte = 64
	// stepsPerLook is small because a loop of ten instructions can double a string.
	stepsPerLook = 16
	// heapInterval spares all ordinary lines the cost of asking the runtime.
	heapInterval = time.Millisecond
)

// A guard ends a Run whose context has ended or whose memory grows without bound. gojq has no limit on memory, but it
// calls Done of its context before each instruction, so the guard poses as that context.
type guard struct {
	context.Context // of the Run under way

	growthMax uint64 // in bytes
	lineBytes int
	steps     uint
	err       error

	looked    time.Time // when the heap was last measured, or the clock first read
	heapStart uint64    // 0 until the heap is measured
	heapNext  uint64    // the size at which to collect garbage and judge
	ended     chan struct{}
}

func (g *guard) reset(ctx context.Context, lineBytes int) {
	g.Context, g.lineBytes, g.steps, g.err = ctx, lineBytes, 0, nil
}

// step counts a piece of work, and reports whether the Run may go on.
func (g *guard) step() bool {
	if g.steps++; g.steps%stepsPerLook == 0 {
		g.look()
	}
	return g.err == nil
}

func (g *guard) look() {
	if g.err == nil {
		g.err = g.Context.Err()
	}
	if g.steps == stepsPerLook {
		g.looked, g.heapStart = time.Time{}, 0
	} else if g.looked.IsZero() {
		g.looked = time.Now()
	} else if g.err == nil && time.Since(g.looked) > heapInterval {
		g.err, g.looked = g.weigh(), time.Now()
	}
}

func (g *guard) weigh() error {
	allowed := g.growthMax + growthPerByte*uint64(g.lineBytes)
	size := heapBytes()
	if g.heapStart == 0 {
		g.heapStart, g.heapNext = size, size+allowed
	}
	if size <= g.heapNext {
		return nil
	}
	runtime.GC() // garbage does not count
	if size = heapBytes(); size > g.heapStart+allowed {
		return fmt.Errorf("the filter takes more than %d MiB of memory", allowed>>20)
	}
	g.heapNext = max(g.heapNext, size+allowed/4)
	return nil
}

func heapBytes() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// Done is a step of gojq.
func (g *guard) Done() <-chan struct{} {
	if g.step() {
		return nil
	}
	if g.ended == nil {
		g.ended = make(chan struct{})
		close(g.ended)
	}
	return g.ended
}

// Err says why the Run must end.
func (g *guard) Err() error { return g.err }
