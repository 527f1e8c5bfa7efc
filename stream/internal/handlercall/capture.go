package handlercall

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"weir/stream"
	"weir/stream/internal/captured"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// CapturedOutputs returns copies of the outputs that the batch's handler has produced, and that its emitters have held
// back instead of sending. It fails if a record was nacked, or if there is a dead letter and allowDeadLetters is false.
func (b *Batch) CapturedOutputs(allowDeadLetters bool) (outputs []wire.Record, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, e := range b.emitters {
		if e.hasPendingOutput { // The newest output is stored apart from the earlier ones, which are in deferred.
			e.deferred = append(e.deferred, e.pendingOutput)
		}
		// Unrouted outputs have no edge, and become dead letters.
		hasDeadLetter := e.unrouted != nil || slices.ContainsFunc(e.deferred, func(o stream.Out) bool { return o.Port == stream.PortDead })
		if e.nackErr != nil || hasDeadLetter && !allowDeadLetters {
			return nil, cmp.Or(e.nackErr, ErrCapturedFailure)
		}
		for k, o := range slices.Concat(e.deferred, e.unrouted) {
			outputs = append(outputs, captured.Pack(i, o, e.annotations[k]))
		}
	}
	return outputs, nil
}

// EmitCaptured emits an output that was captured earlier, along with its annotation, the bytes that the handler
// attached for a downstream merge. No handler may be using the emitter.
func (e *Emitter) EmitCaptured(ctx context.Context, r *wire.Record) error {
	out := captured.Unpack(r)
	if out.Port == captured.PortFailure {
		return stream.Poison(errors.New(string(out.Body)))
	}
	if err := e.Emit(ctx, out); err != nil || r.SequencePath == nil {
		return err
	}
	if e.annotations == nil {
		e.annotations = make(map[int]seqpath.Path)
	}
	e.annotations[e.ordinal] = r.SequencePath // ordinal is the index of this output among those of its input
	return nil
}

// ErrCapturedFailure means that a handler produced a dead letter while its outputs were being captured for another
// node. Only the owner of a record may decide that it is a dead letter.
var ErrCapturedFailure = errors.New("a part of the work has failed")

// InputRecords returns the records of the batch in the form in which they arrived.
func (b *Batch) InputRecords() []wire.Record {
	b.mu.Lock()
	defer b.mu.Unlock()
	records := make([]wire.Record, b.Len())
	for i, r := range b.Records {
		records[i] = wire.Record{
			Source: r.ID.Source, Gen: r.ID.Gen, Claim: b.Claims[i], Seq: r.ID.Seq, Path: r.ID.Path, Attempt: uint64(r.Attempt),
			// SequencePath is the record's position for a merge or an ordered role, and At its location in the tap's input.
			SequencePath: b.emitters[i].SeqPath, At: b.emitters[i].Location, Key: r.Key, Body: r.Body, Header: r.Header,
			// A stolen task has no lineage, so the redelivery flag uses the Suspect field.
			Suspect: r.Calls.Redelivered(),
		}
	}
	return records
}

// CanReplaceResult reports whether a helper's result can still replace the local one, which requires that no output or
// dead letter of the batch can have been sent. If so, and closeEmitters is set, it ensures that none will be. A
// sequenced batch, which is upstream of a merge or an ordered role, sends no output before its handler returns.
func (b *Batch) CanReplaceResult(closeEmitters bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	emitters := b.emitters[:b.Len()]
	if slices.ContainsFunc(emitters, func(e *Emitter) bool {
		// ordinal counts the outputs that a record has emitted. DefersOutputs is set for a sequenced batch.
		return e.failedLines > 0 || !b.DefersOutputs && (e.ordinal > 0 || e.stderrCount > 0)
	}) {
		return false
	}
	for _, e := range emitters {
		e.closed = e.closed || closeEmitters
	}
	return true
}
