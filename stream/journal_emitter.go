package stream

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"weir/internal/responsecache"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// This file stores the outputs of a slow role's calls in the output journal, from which they are replayed if a record
// is delivered again (journal_replay.go). The handler gets a view of the batch: a second Batch that lacks the records
// that were already replayed. The view's emitters pass each output on, and retain a copy. When the handler returns
// successfully, the copies are added to the journal.

// haltedEmitTimeout is how long an output waits for credit while the role is halted. After that it goes only to the
// journal, because the downstream role may have halted too.
const haltedEmitTimeout = 200 * time.Millisecond

// errOutputsNotStored is journaled in place of oversized outputs, if their call must not be repeated.
var errOutputsNotStored = errors.New("the record was delivered again, and its output was too large to store " +
	"(the call was made, and a replay would repeat it)")

// journalingEmitter is an Emitter that retains a copy of each output of a record for the output journal.
type journalingEmitter struct {
	*recordEmitter
	halt *haltRule

	mu        sync.Mutex
	outputs   []wire.Record
	bytes     int
	discarded bool // the record has failed, or its outputs are too large to journal
	oversized bool // the outputs refer to a scratch file, or exceed the limits on size and number
	halted    bool // a halt has kept an output from being sent, so no later one may be sent
}

// withStorage wraps next, so that the outputs of a batch that uses the journal are stored there.
func (oj *outputJournal) withStorage(next callFunc) callFunc {
	return func(ctx context.Context, b *Batch) error {
		if b.call.journal == nil {
			return next(ctx, b)
		}
		return oj.callAndStore(ctx, b, next)
	}
}

// callAndStore calls next for the records that were not replayed from the journal, and adds their outputs to it.
func (oj *outputJournal) callAndStore(ctx context.Context, b *Batch, next callFunc) error {
	call := &b.call
	view := &Batch{inlet: b.inlet, outlet: b.outlet, fullBatch: b}
	for i, e := range b.emitters[:b.Len()] {
		if !call.entries[i].replayed { // entries has the result of the journal lookup for each record
			view.Records = append(view.Records, b.Records[i])
			view.emitters = append(view.emitters, e)
			view.journaling = append(view.journaling, &journalingEmitter{recordEmitter: e, halt: oj.halt})
		}
	}
	oj.activeBatches.Add(1)
	defer oj.activeBatches.Add(-1)
	if err := next(context.WithValue(ctx, journalContextKey{}, Parts{owner: oj, journal: call.journal}), view); err != nil {
		return err
	}
	if ctx.Err() != nil { // the handler may have ignored the cancellation, so its outputs are unreliable
		return nil
	}
	if oj.wasCheapCall(view.Records, time.Since(b.startedAt)) {
		return nil
	}
	anyHalted := false
	for _, j := range view.journaling {
		j.mu.Lock()
		anyHalted = anyHalted || j.halted
		if j.oversized && j.calls.IsUnrepeatable() {
			b.addFailureToJournal(j.index, errOutputsNotStored)
		}
		// A dead letter may pass at its next delivery, unless its call must not be repeated.
		deservesRetry := slices.ContainsFunc(j.outputs, isCapturedDeadLetter) && !j.calls.IsUnrepeatable()
		if !j.discarded && !deservesRetry {
			// The journal stores a Piece for some adjacent lines of a record. One that names no lines covers the entire record.
			call.journal.Add(call.entries[j.index].key, responsecache.Piece{Outputs: encodeOutputs(j.outputs)})
			// For the role's statistics, j.calls counts the calls to a program or an endpoint that would be repeated if the record
			// were redelivered now. With the outputs in the journal, none would be, so reset the count: Take subtracts from it.
			j.calls.Take(responsecache.AllCalls)
			if j.halted { // The record goes back to its sender, and will be replayed from the journal.
				j.calls.SetUnrepeatable(false)
			}
		}
		j.mu.Unlock()
	}
	if anyHalted { // The next node looks the record up as soon as it arrives.
		_ = call.journal.Flush(ctx) // After an error, the role is stopping, and the record counts as redelivered.
	}
	return nil
}

// wasCheapCall reports whether the outputs of a finished call are not worth storing. The first blocks of a cheap role
// start before it is measured, and would otherwise open a store and fill it with megabytes.
func (oj *outputJournal) wasCheapCall(records []Record, took time.Duration) bool {
	lines := 0
	for i := range records {
		lines += int(records[i].lineCount())
	}
	oj.lock.mu.Lock()
	defer oj.lock.mu.Unlock()
	return oj.cost.IsCheapCall(lines, took) && !oj.halt.isActive()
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
//
// annotation is usually nil. It is a short byte string that the handler attaches to an output for a downstream merge to
// read. Annotations travel as extra elements of the output's sequence path, and are passed here in that encoding.
func (j *journalingEmitter) emitAndRetain(ctx context.Context, annotation seqpath.Path, outs []Out, emit func(context.Context) error) error {
	j.mu.Lock()
	halted := j.halted
	j.mu.Unlock()
	var err error
	if !halted {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		// If the role halts, give emit haltedEmitTimeout more before cancelling it.
		defer context.AfterFunc(j.halt.haltContext(), func() { time.AfterFunc(haltedEmitTimeout, func() { cancel(errHalted) }) })()
		err = emit(ctx)
		halted = err != nil && errors.Is(context.Cause(ctx), errHalted)
	}
	if halted {
		j.batch.Nack(j.index, errHalted)
		err = nil
	}
	if err == ErrBusy { // Offer has sent nothing, and the handler may try again
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.halted = j.halted || halted
	for i := range outs {
		j.bytes += len(outs[i].Body)
		exceedsLimits := j.bytes > maxBlockOutputBytes || len(j.outputs) == maxCapturedRecords
		j.oversized = j.oversized || exceedsLimits || outs[i].refersToOutputFile()
		// The journal must have all of a record's outputs or none.
		j.discarded = j.discarded || err != nil || j.oversized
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

// Offer is a non-blocking Emit, which returns ErrBusy instead of waiting for credit.
func (j *journalingEmitter) Offer(o Out) error {
	return j.emitAndRetain(context.Background(), nil, []Out{o}, func(context.Context) error { return j.recordEmitter.Offer(o) })
}

// EmitNoted is like Emit, and attaches the annotation note to o. The annotation is dropped, from the output and from its
// journaled copy alike, if there is no merge downstream or if it is too large.
func (j *journalingEmitter) EmitNoted(ctx context.Context, o Out, note []byte) error {
	var annotation seqpath.Path
	// NoteRoom returns the size limit of an annotation (a "note" in the public API), and whether a merge is downstream.
	if maxBytes, hasMerge := j.NoteRoom(); hasMerge && len(note) <= maxBytes {
		annotation = annotation.AppendAnnotation(note)
	}
	return j.emitAndRetain(ctx, annotation, []Out{o}, func(ctx context.Context) error { return j.recordEmitter.EmitNoted(ctx, o, note) })
}

// portFailure marks a journaled output that holds the reason why its record is a dead letter. No role can have a port of
// that name. It is part of the journal's format.
const portFailure = "(failure)"

// addFailureToJournal stores that record i is a dead letter, so that it gets no further call if it is delivered again.
func (b *Batch) addFailureToJournal(i int, reason error) {
	if c := &b.call; c.entries != nil {
		failure := cloneOutput(&Out{Port: portFailure, Body: []byte(reason.Error())}, nil)
		c.journal.Add(c.entries[i].key, responsecache.Piece{Outputs: encodeOutputs([]wire.Record{failure})})
	}
}
