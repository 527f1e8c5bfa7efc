package callee

import (
	"bytes"
	"context"
	"runtime"
	"testing"

	"weir/stream"
)

// byteCounter is an emitter that only adds up the sizes of bodies.
type byteCounter struct {
	StderrCollector
	bytes int
}

func (c *byteCounter) Emit(_ context.Context, out stream.Out) error {
	c.bytes += len(out.Body)
	return nil
}

func TestLargeOutputsLeaveMemory(t *testing.T) {
	const outputs, outputBytes = 80, 1 << 20
	b, body := (&Role{spillDir: t.TempDir()}).NewBuffer(), bytes.Repeat([]byte("x"), outputBytes)
	for range outputs {
		if err := b.Emit(t.Context(), stream.Out{Body: body}); err != nil {
			t.Fatal(err)
		}
	}
	var memory runtime.MemStats
	runtime.GC()
	if runtime.ReadMemStats(&memory); memory.HeapAlloc > outputs*outputBytes/4 {
		t.Errorf("the heap has %d bytes, want less than a quarter of the outputs", memory.HeapAlloc)
	}
	var em byteCounter
	if err := b.EmitTo(t.Context(), &em); err != nil || em.bytes != outputs*outputBytes {
		t.Errorf("got %d bytes and the error %v, want %d bytes", em.bytes, err, outputs*outputBytes)
	}
	if err := b.EmitTo(t.Context(), &em); err == nil {
		t.Error("got no error for outputs whose file is freed")
	}
}

func TestEmittingSmallOutputsAllocatesNothing(t *testing.T) {
	b, em, ctx := Buffer{Outs: make([]stream.Out, 1)}, new(byteCounter), t.Context()
	if got := testing.AllocsPerRun(10, func() { _ = b.EmitTo(ctx, em) }); got > 0 {
		t.Errorf("got %v allocations, want none", got)
	}
}
