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
	// Once values of largeBytes are about, the guard looks every stepsPerCloseLook, in which a value can double only once.
	largeBytes, stepsPerCloseLook = 256 << 10, 4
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
	looks     uint
	large     bool // the Run may have large values
	err       error

	looked    time.Time // when the heap was last measured, or the clock first read
	heapStart uint64    // 0 until the heap is measured
	heapNext  uint64    // the size at which to collect garbage and judge
	ended     chan struct{}
}

func (g *guard) reset(ctx context.Context, lineBytes int) {
	g.Context, g.lineBytes, g.steps, g.err = ctx, lineBytes, 0, nil
	g.looks = 0
	g.large = lineBytes > largeBytes
}

// step counts a piece of work, and reports whether the Run may go on.
func (g *guard) step() bool {
	g.steps++
	if g.steps%stepsPerLook == 0 || g.large && g.steps%stepsPerCloseLook == 0 {
		g.look()
	}
	return g.err == nil
}

func (g *guard) look() {
	if g.err == nil {
		g.err = g.Context.Err()
	}
	g.looks++
	if g.looks == 1 {
		g.looked, g.heapStart = time.Time{}, 0
	} else if g.looked.IsZero() {
		g.looked = time.Now()
	} else if g.err == nil && time.Since(g.looked) > heapInterval {
		g.err, g.looked = g.weigh(), time.Now()
	}
}

func (g *guard) weigh() error {
	allowed := g.allowed()
	size := heapBytes()
	if g.heapStart == 0 {
		g.heapStart, g.heapNext = size, size+allowed
	}
	g.large = g.large || size > g.heapStart+allowed/32
	if size <= g.heapNext {
		return nil
	}
	runtime.GC() // garbage does not count
	if size = heapBytes(); size > g.heapStart+allowed {
		return g.tooLarge()
	}
	g.heapNext = max(g.heapNext, size+allowed/4)
	return nil
}

func (g *guard) allowed() uint64 { return g.growthMax + growthPerByte*uint64(g.lineBytes) }

func (g *guard) tooLarge() error {
	return fmt.Errorf("the filter takes more than %d MiB of memory", g.allowed()>>20)
}

// aborted is the panic by which a limit ends a Run from within gojq, where try would catch an error. script.run recovers it.
type aborted struct{ error }

// abortIf returns nil, as a check of limits does, unless it aborts.
func abortIf(exceeded bool, why error) any {
	if exceeded {
		panic(aborted{why})
	}
	return nil
}

// descend is a step within a builtin, at a depth of a value.
func (g *guard) descend(depth int) {
	abortIf(depth > depthMax, errDeep)
	if !g.step() {
		panic(aborted{g.err})
	}
}

// reserve is abortIf for a builtin that is about to allocate so many bytes.
func (g *guard) reserve(bytes float64) any {
	if bytes > float64(g.allowed()) {
		panic(aborted{g.tooLarge()})
	}
	g.large = g.large || bytes > largeBytes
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
