// Package captured has the form of outputs that an emitter has held back instead of sending them. Its functions are pure.
//
// Outputs are captured when they must be emitted later or elsewhere: work stealing returns them to the node that owns
// the input, and the output journal stores them for a redelivery. Both represent an output as a wire.Record, and
// repurpose its fields:
//
//	Seq           the index of the input in its batch
//	SequencePath  the output's annotation
//	Path          the length of the port name
//	Body          the port name, followed by the output's body
//
// An annotation is a short byte string that a handler attaches to an output for a downstream merge. It travels inside
// the output's sequence path, and therefore has the type seqpath.Path.
package captured

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"weir/internal/record/docbuffer"
	"weir/stream"
	"weir/stream/internal/recordconv"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// MaxRecords limits the number of records in the input or in the result of a stolen task.
const MaxRecords = 1 << 17

// MaxBytes limits the total output of a split block, and the outputs of one record in the journal.
const MaxBytes = 64 << 20

// PortFailure marks a journaled output that holds the reason why its record is a dead letter. No role can have a port of
// that name. It is part of the journal's format.
const PortFailure = "(failure)"

// Pack returns the captured form of an output of input i. It copies the body and the key, but not the headers.
func Pack(i int, o stream.Out, annotation seqpath.Path) wire.Record {
	o = recordconv.Pack(o)
	return wire.Record{
		Seq: uint64(i), Path: uint64(len(o.Port)), Attempt: 1, SequencePath: annotation,
		Key: bytes.Clone(o.Key), Body: append([]byte(o.Port), o.Body...), Header: o.Header,
	}
}

// Clone returns the captured form of an output, with input index 0. Unlike Pack, it also copies the headers.
func Clone(o *stream.Out, annotation seqpath.Path) wire.Record {
	r := Pack(0, *o, annotation)
	r.Header = maps.Clone(r.Header)
	return r
}

// Unpack converts a captured output back into an Out. It ignores the annotation.
func Unpack(r *wire.Record) stream.Out {
	o := stream.Out{Port: string(r.Body[:r.Path]), Body: r.Body[r.Path:], Key: r.Key, Header: r.Header}
	if r.At != "" { // decoding has moved the header with the input line numbers to this field
		o.Header = map[string]string{stream.HeaderAt: r.At}
		maps.Copy(o.Header, r.Header)
	}
	o.Body, o.Header, o.Buffers = docbuffer.Unpack(o.Body, o.Header)
	return o
}

// IsDeadLetter reports whether a captured output is for port dead.
func IsDeadLetter(o wire.Record) bool { return string(o.Body[:o.Path]) == stream.PortDead }

// Encode serializes captured outputs for the output journal: their count as a varint, followed by the records.
func Encode(outputs []wire.Record) []byte {
	data := binary.AppendUvarint(nil, uint64(len(outputs)))
	var coder wire.Coder
	for i := range outputs {
		data = coder.Append(data, &outputs[i])
	}
	return data
}

// Decode is the inverse of Encode. It reports false if the data is corrupt.
func Decode(data []byte) ([]wire.Record, bool) {
	count, size := binary.Uvarint(data)
	if size <= 0 {
		return nil, false
	}
	// Reuse the decoder of work stealing, whose frame (wire.Share) also holds a count and encoded records.
	outputs, err := DecodeTask(wire.Share{Count: count, Data: data[size:]})
	isMalformed := func(o wire.Record) bool { return o.Seq != 0 || o.Path > uint64(len(o.Body)) }
	return outputs, err == nil && !slices.ContainsFunc(outputs, isMalformed)
}

// EncodeTask returns a work stealing message (wire.Share) of the given kind that contains records, and has their
// number as its Count. If they do not fit, it returns a wire.ShareOver, which cancels the task.
func EncodeTask(kind wire.ShareKind, id uint64, records []wire.Record) wire.Share {
	m := wire.Share{Kind: kind, ID: id, Count: uint64(len(records))}
	var coder wire.Coder
	for i := range records {
		if i == MaxRecords || len(m.Data)+wire.RecordBytes(&records[i]) > wire.ShareBytesMax {
			return wire.Share{Kind: wire.ShareOver, ID: id}
		}
		m.Data = coder.Append(m.Data, &records[i])
	}
	return m
}

// DecodeTask returns the records in a work stealing message. Its errors call a stolen task a "loan".
func DecodeTask(m wire.Share) ([]wire.Record, error) {
	if m.Count > min(MaxRecords, uint64(len(m.Data))) {
		return nil, fmt.Errorf("a loan of %d records in %d bytes: %w", m.Count, len(m.Data), wire.ErrBad)
	}
	records := make([]wire.Record, m.Count)
	batch := wire.Records(m.Data, len(records))
	for i := range records {
		if err := batch.Next(&records[i]); err != nil {
			return nil, fmt.Errorf("loan: %w", err)
		}
	}
	return records, nil
}
