package stream

import (
	"context"
	"errors"
	"sync"
	"time"

	"weir/internal/responsecache"
	"weir/stream/wire"
)

// This file stores the outputs of a slow role's calls in the output journal, from which they are replayed if a record
// is delivered again (journal_replay.go). The handler gets a view of the batch without the records that were already
// replayed. The view's emitters pass each output on, and retain a copy. When the handler returns successfully, the
// copies are added to the journal.

// haltedEmitTimeout is how long an output waits for credit while the role is halted. After that it goes only to the
// journal, because the downstream role may have halted too.
const haltedEmitTimeout = 200 * time.Millisecond

// journalingEmitter is an Emitter that retains a copy of each output of a record for the output journal.
type journalingEmitter struct {
	*recordEmitter

	mu        sync.Mutex
	outputs   []wire.Record
	bytes     int
	discarded bool // the record has failed, or its outputs are too large to journal
	halted    bool // a halt has kept an output from being sent, so no later one may be sent
}

// callHandlerJournaled calls the handler for the records that were not replayed from the journal, and adds their
// outputs to it.
func (b *Batch) callHandlerJournaled(ctx context.Context) error {
	in, c := b.inlet, &b.call
	view := &Batch{inlet: in, outlet: b.outlet, fullBatch: b}
	for i, e := range b.emitters[:b.Len()] {
		if !c.entries[i].replayed {
			view.Records = append(view.Records, b.Records[i])
			view.emitters = append(view.emitters, e)
			view.journaling = append(view.journaling, &journalingEmitter{recordEmitter: e})
		}
	}
	in.addJournaledBatches(1)
	defer in.addJournaledBatches(-1)
	if err := in.cfg.Handler.Handle(context.WithValue(ctx, journalContextKey{}, c.journal), view); err != nil {
		return err
	}
	if ctx.Err() != nil { // the handler may have ignored the cancellation, so its outputs are unreliable
		return nil
	}
	for _, j := range view.journaling {
		j.mu.Lock()
		if !j.discarded {
			c.journal.Add(c.entries[j.index].key, responsecache.Piece{Outputs: encodeOutputs(j.outputs)}) // a Piece without a line range covers the entire record
			// The results are stored, so a retry will not repeat these calls. Remove them from the count of calls at risk.
			j.calls.Take(responsecache.AllCalls)
		}
		j.mu.Unlock()
	}
	return nil
}

// addJournaledBatches adds n to the number of running calls whose outputs go to the journal.
func (in *Inlet) addJournaledBatches(n int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.callCost.journaledBatches += n
}

// discardOutputs keeps the record's outputs out of the journal. It returns the record's index in the underlying batch.
func (j *journalingEmitter) discardOutputs() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.discarded = true
	j.outputs = nil
	return j.index
}

// emitAndRetain calls emit to send outs, and retains a copy of them. If a halt interrupts emit, it nacks the record but
// returns nil, so that the handler finishes its call and the outputs still reach the journal.
func (j *journalingEmitter) emitAndRetain(ctx context.Context, annotation sequencePath, outs []Out, emit func(context.Context) error) error {
	j.mu.Lock()
	halted := j.halted
	j.mu.Unlock()
	var err error
	if !halted {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		// If the role halts, give emit haltedEmitTimeout more before cancelling it.
		defer context.AfterFunc(j.batch.inlet.haltContext(), func() { time.AfterFunc(haltedEmitTimeout, func() { cancel(errHalted) }) })()
		err = emit(ctx)
		halted = err != nil && errors.Is(context.Cause(ctx), errHalted)
	}
	if halted {
		j.batch.Nack(j.index, errHalted)
		err = nil
	}
	if err == ErrBusy {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.halted = j.halted || halted
	for i := range outs {
		j.bytes += len(outs[i].Body)
		j.discarded = j.discarded || err != nil || outs[i].Port == PortDead || j.bytes > maxBlockOutputBytes || len(j.outputs) == maxCapturedRecords
		if !j.discarded {
			j.outputs = append(j.outputs, cloneOutput(&outs[i], annotation))
		}
	}
	return err
}

func (j *journalingEmitter) Emit(ctx context.Context, o Out) error {
	return j.emitAndRetain(ctx, nil, []Out{o}, func(ctx context.Context) error { return j.recordEmitter.Emit(ctx, o) })
}

func (j *journalingEmitter) EmitBatch(ctx context.Context, outs []Out) error {
	return j.emitAndRetain(ctx, nil, outs, func(ctx context.Context) error { return j.recordEmitter.EmitBatch(ctx, outs) })
}

func (j *journalingEmitter) Offer(o Out) error {
	// Offer never blocks and has no context, so use that of Inlet.Run.
	return j.emitAndRetain(j.batch.inlet.stealer.ctx, nil, []Out{o}, func(context.Context) error { return j.recordEmitter.Offer(o) })
}

// EmitNoted emits o with an annotation (note) for a downstream merge. The journal keeps the annotation only if
// it is sent: if a merge waits, and it fits the space that NoteRoom reports.
func (j *journalingEmitter) EmitNoted(ctx context.Context, o Out, note []byte) error {
	var annotation sequencePath
	if capacity, awaited := j.NoteRoom(); awaited && len(note) <= capacity {
		annotation = annotation.appendAnnotation(note)
	}
	return j.emitAndRetain(ctx, annotation, []Out{o}, func(ctx context.Context) error { return j.recordEmitter.EmitNoted(ctx, o, note) })
}
