package stream

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"weir/internal/responsecache"
	"weir/stream/wire"
)

// How the outputs of a call come into the journal. The handler gets a view of the batch, without the records that the journal has
// answered. Its emitters are tapes, which copy what they pass on.

// haltedEmitMax is how long an output waits for credit during a halt. Then it goes only to the journal, since the role downstream may
// have halted too.
const haltedEmitMax = 200 * time.Millisecond

// tape is an Emitter that keeps a copy of the outputs of a record.
type tape struct {
	*emitter

	mu      sync.Mutex
	outputs []wire.Record
	bytes   int
	spoiled bool // The record has failed, or its outputs are too large to keep.
	cut     bool // The halt has stopped an output, so no later one may leave.
}

// handleTaped calls the handler for the records that the journal lacks, and adds their outputs.
func (b *Batch) handleTaped(ctx context.Context) error {
	in, c := b.in, &b.call
	view := &Batch{in: in, outlet: b.outlet, whole: b}
	for i, e := range b.emitters[:b.Len()] {
		if !c.found[i].replayed {
			view.Records = append(view.Records, b.Records[i])
			view.emitters = append(view.emitters, e)
			view.tapes = append(view.tapes, &tape{emitter: e})
		}
	}
	in.countJournalled(1)
	defer in.countJournalled(-1)
	if err := in.cfg.Handler.Handle(context.WithValue(ctx, journalOfKey{}, c.store), view); err != nil {
		return err
	}
	if ctx.Err() != nil { // The handler may have ignored that.
		return nil
	}
	for _, t := range view.tapes {
		t.mu.Lock()
		if !t.spoiled {
			c.store.Add(c.found[t.i].key, responsecache.Piece{Outputs: encodeOutputs(t.outputs)})
			t.calls.Take(responsecache.AllCalls)
		}
		t.mu.Unlock()
	}
	return nil
}

func (in *Inlet) countJournalled(n int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.cost.journalled += n
}

// outputOf returns a copy of an output, as the journal and the result of a loan have it.
func outputOf(o *Out, note trail) wire.Record {
	r := carriedOutput(0, *o, note)
	r.Header = maps.Clone(r.Header)
	return r
}

// outOf reverses outputOf, without the note.
func outOf(r *wire.Record) Out {
	o := Out{Port: string(r.Body[:r.Path]), Body: r.Body[r.Path:], Key: r.Key, Header: r.Header}
	if r.At != "" {
		o.Header = map[string]string{HeaderAt: r.At}
		maps.Copy(o.Header, r.Header)
	}
	return o
}

// spoil keeps the record out of the journal, and returns its index in the whole batch.
func (t *tape) spoil() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.spoiled = true
	t.outputs = nil
	return t.i
}

// pass calls emit, and keeps the outputs that it has handed on.
func (t *tape) pass(ctx context.Context, note trail, outs []Out, emit func(context.Context) error) error {
	t.mu.Lock()
	cut := t.cut
	t.mu.Unlock()
	var err error
	if !cut {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(t.b.in.stopped(), func() { time.AfterFunc(haltedEmitMax, func() { cancel(errHalted) }) })()
		err = emit(ctx)
		cut = err != nil && errors.Is(context.Cause(ctx), errHalted)
	}
	if cut {
		t.b.Nack(t.i, errHalted)
		err = nil
	}
	if err == ErrBusy {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cut = t.cut || cut
	for i := range outs {
		t.bytes += len(outs[i].Body)
		t.spoiled = t.spoiled || err != nil || outs[i].Port == PortDead || t.bytes > answersMax || len(t.outputs) == carriedMax
		if !t.spoiled {
			t.outputs = append(t.outputs, outputOf(&outs[i], note))
		}
	}
	return err
}

func (t *tape) Emit(ctx context.Context, o Out) error {
	return t.pass(ctx, nil, []Out{o}, func(ctx context.Context) error { return t.emitter.Emit(ctx, o) })
}

func (t *tape) EmitBatch(ctx context.Context, os []Out) error {
	return t.pass(ctx, nil, os, func(ctx context.Context) error { return t.emitter.EmitBatch(ctx, os) })
}

func (t *tape) Offer(o Out) error {
	return t.pass(t.b.in.share.ctx, nil, []Out{o}, func(context.Context) error { return t.emitter.Offer(o) })
}

func (t *tape) EmitNoted(ctx context.Context, o Out, note []byte) error {
	var kept trail
	if room, awaited := t.NoteRoom(); awaited && len(note) <= room {
		kept = kept.note(note)
	}
	return t.pass(ctx, kept, []Out{o}, func(ctx context.Context) error { return t.emitter.EmitNoted(ctx, o, note) })
}
