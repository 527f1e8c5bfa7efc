package journal

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/internal/record/docbuffer"
	"weir/internal/record/fileref"
	"weir/internal/responsecache"
	"weir/stream"
	"weir/stream/internal/admission"
	"weir/stream/internal/captured"
	"weir/stream/internal/errclass"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/memory"
	"weir/stream/internal/rolectx"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// haltedEmitTimeout is how long an output waits for credit while the role is halted. After that it goes only to the
// journal, because the downstream role may have halted too.
const haltedEmitTimeout = 200 * time.Millisecond

// errOutputsNotStored is journaled in place of oversized outputs, if their call must not be repeated.
var errOutputsNotStored = errors.New("the record was delivered again, and its output was too large to store " +
	"(the call was made, and a replay would repeat it)")

// journalingEmitter is a stream.Emitter that retains a copy of each output of a record for the output journal.
type journalingEmitter struct {
	*handlercall.Emitter
	call    *Call
	batch   *handlercall.Batch
	index   int // of the record in batch
	halt    *admission.Halt
	maySkip bool // see skip.go

	mu        sync.Mutex
	outputs   []retainedOutput
	bytes     int
	discarded bool // the record has failed, or its outputs are too large to journal
	oversized bool // the outputs refer to a scratch file, or exceed the limits on size and number
	isStored  bool // the outputs are in the journal
	halted    bool // a halt has kept an output from being sent, so no later one may be sent
}

// retainedOutput is a copy of an output, which is encoded only once it is known to be stored.
type retainedOutput struct {
	stream.Out  // packed
	annotation  seqpath.Path
	bufferBytes int // of its own buffers. Those that it has from its input are there again at a replay.
}

func retain(o stream.Out, annotation seqpath.Path) retainedOutput {
	body, header := bytes.Clone(o.Body), maps.Clone(o.Header)
	if o.Buffers != nil {
		body = docbuffer.AppendBody(memory.GetScratch(docbuffer.BodyBytes(o.Body, o.Buffers)), o.Body, o.Buffers)
		header = docbuffer.Mark(header)
	}
	return retainedOutput{stream.Out{Body: body, Key: bytes.Clone(o.Key), Header: header, Port: o.Port}, annotation, o.Buffers.Bytes()}
}

func (o retainedOutput) isDeadLetter() bool { return o.Port == stream.PortDead }

// encodeOutputs returns the journal's entry for the outputs so far. The caller must hold j.mu.
func (j *journalingEmitter) encodeOutputs() []byte {
	records := make([]wire.Record, len(j.outputs))
	for i, o := range j.outputs {
		records[i] = captured.Pack(0, o.Out, o.annotation)
	}
	return captured.Encode(records)
}

// view is the stream.BatchControl of a batch that lacks the records that were replayed. Its emitters pass each output on, and
// retain a copy.
type view struct {
	*handlercall.Batch // the full batch
	emitters           []*journalingEmitter
}

func (v *view) To(i int) stream.Emitter { return v.emitters[i] }
func (v *view) At(i int) string         { return v.Batch.At(v.emitters[i].index) }
func (v *view) IsNacked(i int) bool     { return v.Batch.IsNacked(v.emitters[i].index) }
func (v *view) Nack(i int, err error)   { v.Batch.Nack(v.emitters[i].discardOutputs(), err) }
func (v *view) ReturnUnstarted(i int)   { v.Batch.ReturnUnstarted(v.emitters[i].discardOutputs()) }

func (v *view) PoisonLine(ctx context.Context, i int, l stream.FailedLine) error {
	return v.Batch.PoisonLine(ctx, v.emitters[i].discardOutputs(), l)
}

// CallAndStore calls h with the batch b. If the call uses the journal, h gets only the records that were not replayed, and their
// outputs are stored when it succeeds.
func (c *Call) CallAndStore(ctx context.Context, b *handlercall.Batch, h stream.Handler) error {
	if c.store == nil {
		return h.Handle(ctx, &b.Batch)
	}
	oj, v := c.owner, &view{Batch: b}
	rest := &stream.Batch{BatchControl: v}
	for i := range b.Records {
		if !c.entries[i].replayed {
			rest.Records = append(rest.Records, b.Records[i])
			v.emitters = append(v.emitters, &journalingEmitter{Emitter: b.Emitter(i), call: c, batch: b, index: i, halt: oj.halt, maySkip: c.maySkip})
		}
	}
	oj.activeBatches.Add(1)
	defer oj.activeBatches.Add(-1)
	store := c.store
	openParts := func(ctx context.Context, r *stream.Record) rolectx.PartStore[stream.Out] {
		return oj.openParts(ctx, store, r)
	}
	if err := h.Handle(rolectx.With[rolectx.OpenParts[stream.Record, stream.Out]](ctx, openParts), rest); err != nil {
		return err
	}
	if ctx.Err() != nil { // the handler may have ignored the cancellation, so its outputs are unreliable
		return nil
	}
	if oj.wasCheapCall(rest.Records, time.Since(b.StartedAt)) {
		return nil
	}
	anyHalted := false
	for _, j := range v.emitters {
		anyHalted = j.storeOutputs() || anyHalted
	}
	if anyHalted { // The next node looks the record up as soon as it arrives.
		_ = c.store.Flush(ctx) // After an error, the role is stopping, and the record counts as redelivered.
	}
	return nil
}

// storeOutputs adds the outputs of a record that is complete to the journal, unless it has done so before. It reports whether a
// halt has kept any from being sent.
func (j *journalingEmitter) storeOutputs() (halted bool) {
	c := j.call
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.oversized && j.Calls.IsUnrepeatable() {
		c.AddFailure(j.index, errOutputsNotStored)
	}
	// A dead letter may pass at its next delivery, unless its call must not be repeated.
	deservesRetry := slices.ContainsFunc(j.outputs, retainedOutput.isDeadLetter) && !j.Calls.IsUnrepeatable()
	if !j.discarded && !deservesRetry && !j.skipsResult(cmp.Or(c.usualCallTime, time.Since(j.batch.StartedAt))) {
		// The journal stores a Piece for some adjacent lines of a record. One that names no lines covers the entire record.
		c.store.Add(c.entries[j.index].key, responsecache.Piece{Outputs: j.encodeOutputs()})
		// For the role's statistics, j.calls counts the calls to a program or an endpoint that would be repeated if the record
		// were redelivered now. With the outputs in the journal, none would be, so reset the count: Take subtracts from it.
		j.Calls.Take(responsecache.AllCalls)
		j.isStored = true
	}
	if j.isStored && j.halted { // The record goes back to its sender, and will be replayed from the journal.
		j.Calls.SetUnrepeatable(false)
	}
	for _, o := range j.outputs {
		if o.bufferBytes > 0 {
			memory.PutScratch(o.Body)
		}
	}
	j.outputs, j.discarded = nil, true
	return j.halted
}

// Finish implements stream.Batch.Finish. It stores the outputs first, because sending them may block.
func (j *journalingEmitter) Finish(ctx context.Context) error {
	if ctx.Err() != nil { // The outputs may be unreliable.
		return nil
	}
	j.storeOutputs()
	return j.emitAndRetain(ctx, nil, nil, j.Emitter.Finish)
}

// wasCheapCall reports whether the outputs of a finished call are not worth storing. The first blocks of a cheap role
// start before it is measured, and would otherwise open a store and fill it with megabytes.
func (oj *Journal) wasCheapCall(records []stream.Record, took time.Duration) bool {
	lines := 0
	for i := range records {
		lines += int(records[i].LineCount())
	}
	oj.mu.Lock()
	defer oj.mu.Unlock()
	return oj.cost.IsCheapCall(lines, took) && !oj.halt.IsActive()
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
func (j *journalingEmitter) emitAndRetain(ctx context.Context, annotation seqpath.Path, outs []stream.Out, emit func(context.Context) error) error {
	j.mu.Lock()
	halted := j.halted
	j.mu.Unlock()
	var err error
	if !halted {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		// If the role halts, give emit haltedEmitTimeout more before cancelling it.
		defer context.AfterFunc(j.halt.Context(), func() { time.AfterFunc(haltedEmitTimeout, func() { cancel(errclass.ErrHalted) }) })()
		err = emit(ctx)
		halted = err != nil && errors.Is(context.Cause(ctx), errclass.ErrHalted)
	}
	if halted {
		j.batch.Nack(j.index, errclass.ErrHalted)
		err = nil
	}
	if err == stream.ErrBusy { // Offer has sent nothing, and the handler may try again
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.halted = j.halted || halted
	for i := range outs {
		o := outs[i]
		o.Buffers = o.Buffers.UsedBy(o.Body)
		j.bytes += len(o.Body) + o.Buffers.Bytes()
		exceedsLimits := j.bytes > captured.MaxBytes || len(j.outputs) == captured.MaxRecords
		j.oversized = j.oversized || exceedsLimits || refersToOutputFile(&outs[i])
		// The journal must have all of a record's outputs or none.
		j.discarded = j.discarded || err != nil || j.oversized
		if j.discarded {
			j.outputs = nil
			continue
		}
		j.outputs = append(j.outputs, retain(o, annotation))
	}
	return err
}

func (j *journalingEmitter) Emit(ctx context.Context, o stream.Out) error {
	if j.skipsBatchedResult(&o) {
		j.discardOutputs()
		return j.Emitter.Emit(ctx, o)
	}
	return j.emitAndRetain(ctx, nil, []stream.Out{o}, func(ctx context.Context) error { return j.Emitter.Emit(ctx, o) })
}

func (j *journalingEmitter) EmitBatch(ctx context.Context, outs []stream.Out) error {
	return j.emitAndRetain(ctx, nil, outs, func(ctx context.Context) error { return j.Emitter.EmitBatch(ctx, outs) })
}

// Offer is a non-blocking Emit, which returns ErrBusy instead of waiting for credit.
func (j *journalingEmitter) Offer(o stream.Out) error {
	return j.emitAndRetain(context.Background(), nil, []stream.Out{o}, func(context.Context) error { return j.Emitter.Offer(o) })
}

// EmitNoted is like Emit, and attaches the annotation note to o. The annotation is dropped, from the output and from its
// journaled copy alike, if there is no merge downstream or if it is too large.
func (j *journalingEmitter) EmitNoted(ctx context.Context, o stream.Out, note []byte) error {
	var annotation seqpath.Path
	// NoteRoom returns the size limit of an annotation (a "note" in the public API), and whether a merge is downstream.
	if maxBytes, hasMerge := j.NoteRoom(); hasMerge && len(note) <= maxBytes {
		annotation = annotation.AppendAnnotation(note)
	}
	return j.emitAndRetain(ctx, annotation, []stream.Out{o}, func(ctx context.Context) error { return j.Emitter.EmitNoted(ctx, o, note) })
}

// AddFailure stores that record i is a dead letter, so that it gets no further call if it is delivered again.
func (c *Call) AddFailure(i int, reason error) {
	if c.entries != nil {
		failure := captured.Clone(&stream.Out{Port: captured.PortFailure, Body: []byte(reason.Error())}, nil)
		c.store.Add(c.entries[i].key, responsecache.Piece{Outputs: captured.Encode([]wire.Record{failure})})
	}
}

// refersToOutputFile reports whether the record refers to a file that is deleted once the record is acked.
func refersToOutputFile(o *stream.Out) bool {
	ref, _ := fileref.Of(o.Header)
	return ref.Kind == fileref.Output
}
