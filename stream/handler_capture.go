package stream

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// capturedOutputs returns copies of the outputs that the batch's handler has produced, and that its emitters have held
// back instead of sending. It fails if a record was nacked, or if there is a dead letter and allowDeadLetters is false.
//
// Outputs are captured when they must be emitted later or elsewhere: work stealing returns them to the node that owns
// the input, and the output journal stores them for a redelivery. Both represent an output as a wire.Record, and
// repurpose its fields:
//
//	Seq    the index of the input in its batch
//	Trail  the output's annotation
//	Path   the length of the port name
//	Body   the port name, followed by the output's body
//
// An annotation is a short byte string that a handler attaches to an output for a downstream merge. It travels inside
// the output's sequence path, and therefore has the type seqpath.Path.
func (b *Batch) capturedOutputs(allowDeadLetters bool) (outputs []wire.Record, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, e := range b.emitters {
		if e.hasPendingOutput { // The newest output is stored apart from the earlier ones, which are in deferred.
			e.deferred = append(e.deferred, e.pendingOutput)
		}
		// Unrouted outputs have no edge, and become dead letters.
		hasDeadLetter := e.unrouted != nil || slices.ContainsFunc(e.deferred, func(o Out) bool { return o.Port == PortDead })
		if e.nackErr != nil || hasDeadLetter && !allowDeadLetters {
			return nil, cmp.Or(e.nackErr, errCapturedFailure)
		}
		for k, o := range slices.Concat(e.deferred, e.unrouted) {
			outputs = append(outputs, packOutput(i, o, e.annotations[k]))
		}
	}
	return outputs, nil
}

// packOutput returns the captured form of an output of input i. It copies the body and the key, but not the headers.
func packOutput(i int, o Out, annotation seqpath.Path) wire.Record {
	return wire.Record{
		Seq: uint64(i), Path: uint64(len(o.Port)), Attempt: 1, SequencePath: annotation,
		Key: bytes.Clone(o.Key), Body: append([]byte(o.Port), o.Body...), Header: o.Header,
	}
}

// isCapturedDeadLetter reports whether a captured output is for port dead.
func isCapturedDeadLetter(o wire.Record) bool { return string(o.Body[:o.Path]) == PortDead }

// emitCaptured emits an output that was captured earlier, along with its annotation, the bytes that the handler
// attached for a downstream merge. No handler may be using the emitter.
func (e *recordEmitter) emitCaptured(ctx context.Context, r *wire.Record) error {
	out := unpackOutput(r)
	if out.Port == portFailure {
		return Poison(errors.New(string(out.Body)))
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

// encodeOutputs serializes captured outputs for the output journal: their count as a varint, followed by the records.
func encodeOutputs(outputs []wire.Record) []byte {
	data := binary.AppendUvarint(nil, uint64(len(outputs)))
	var coder wire.Coder
	for i := range outputs {
		data = coder.Append(data, &outputs[i])
	}
	return data
}

// decodeOutputs is the inverse of encodeOutputs. It reports false if the data is corrupt.
func decodeOutputs(data []byte) ([]wire.Record, bool) {
	count, size := binary.Uvarint(data)
	if size <= 0 {
		return nil, false
	}
	// Reuse the decoder of work stealing, whose frame (wire.Share) also holds a count and encoded records.
	outputs, err := decodeTaskRecords(wire.Share{Count: count, Data: data[size:]})
	isMalformed := func(o wire.Record) bool { return o.Seq != 0 || o.Path > uint64(len(o.Body)) }
	return outputs, err == nil && !slices.ContainsFunc(outputs, isMalformed)
}

// cloneOutput returns the captured form of an output, with input index 0. Unlike packOutput, it also copies the headers.
func cloneOutput(o *Out, annotation seqpath.Path) wire.Record {
	r := packOutput(0, *o, annotation)
	r.Header = maps.Clone(r.Header)
	return r
}

// unpackOutput converts a captured output back into an Out. It ignores the annotation.
func unpackOutput(r *wire.Record) Out {
	o := Out{Port: string(r.Body[:r.Path]), Body: r.Body[r.Path:], Key: r.Key, Header: r.Header}
	if r.At != "" { // decoding has moved the header with the input line numbers to this field
		o.Header = map[string]string{HeaderAt: r.At}
		maps.Copy(o.Header, r.Header)
	}
	return o
}
