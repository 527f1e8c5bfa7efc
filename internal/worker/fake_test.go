package worker

import (
	"bytes"
	"context"
	"fmt"
	"sync"

	"weir/stream"
)

// fakeEmitter records all outputs.
type fakeEmitter struct {
	hasErrEdge, noDeadLetterStore bool

	mu   sync.Mutex
	outs []stream.Out
}

func (f *fakeEmitter) Emit(_ context.Context, o stream.Out) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	o.Body = bytes.Clone(o.Body)
	f.outs = append(f.outs, o)
	return nil
}

func (f *fakeEmitter) EmitBatch(ctx context.Context, outs []stream.Out) error {
	if outs[0].Port == "err" && !f.hasErrEdge || outs[0].Port == "dead" && f.noDeadLetterStore {
		return fmt.Errorf("no: %w", stream.ErrNoEdge)
	}
	for _, o := range outs {
		if err := f.Emit(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

func (f *fakeEmitter) Offer(o stream.Out) error { return f.Emit(context.Background(), o) }
