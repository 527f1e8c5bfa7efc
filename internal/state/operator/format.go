package operator

// This file defines how an operator's bookkeeping and output are encoded in its key-value store. DESIGN.md has a table
// of the keys. The code does no I/O.
//
// The output is stored in the outbox, a queue of numbered entries. An entry is either a record or an annotation. An
// annotation is metadata for downstream roles, such as a watermark, that the step adds with Tx.Annotate.
//
// weir reads the outbox as if it were a tap's partition, and so has a position for each place in it. A position consists
// of the number of entries before that place, in 8 bytes, followed by the bytes of the last annotation among them.

import (
	"encoding/binary"
	"errors"

	"weir/internal/base/varint"
	"weir/stream"
)

// The first byte of each key that this package stores.
const (
	keySettingsFingerprint = 1 // a fingerprint of the step's settings, which determine the format of its state
	keyRunnerMetadata      = 2 // where the role is to resume; the node's runner writes this value, and the operator does not interpret it
	keyNextEntry           = 3 // the number of the next outbox entry
	keyDedupSet            = 4 // a piece of the dedup set (the IDs of the records already processed): a snapshot or a later update
	keyFailedLine          = 5 // an input line that the step could not process, with the reason; it is to become a dead letter
	keyOutbox              = 6 // a page of the outbox, which is one value with several consecutive entries
)

// The kinds of entries in an outbox page.
const (
	entryRecord     = 0
	entryAnnotation = 1 // replaces the previous annotation in all later positions
)

// ErrDamaged means that a store has data that no operator has written, or lacks data that it should have.
var ErrDamaged = errors.New("its stored state is damaged: start over with --from-start")

// makeKey builds a key from a kind and big-endian numbers, so that keys of one kind sort by their numbers.
func makeKey(kind byte, numbers ...uint64) []byte {
	k := []byte{kind}
	for _, n := range numbers {
		k = binary.BigEndian.AppendUint64(k, n)
	}
	return k
}

// entriesBefore returns how many outbox entries precede a position.
func entriesBefore(pos stream.Position) uint64 {
	if len(pos) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(pos)
}

// AnnotationOf returns the bytes that the operator attached to its output with the last Tx.Annotate before a position.
// The result is empty if there was no such call.
func AnnotationOf(pos stream.Position) []byte { return pos[min(len(pos), 8):] }

// appendRecord appends the port, key, body and headers of a record.
func appendRecord(dst []byte, out stream.Out) []byte {
	dst = varint.AppendBytes(dst, out.Port)
	dst = varint.AppendBytes(dst, out.Key)
	dst = varint.AppendBytes(dst, out.Body)
	dst = binary.AppendUvarint(dst, uint64(len(out.Header)))
	for name, value := range out.Header {
		dst = varint.AppendBytes(varint.AppendBytes(dst, name), value)
	}
	return dst
}

// valueDecoder reads the fields of a stored value. After the first error, all reads return zero values.
type valueDecoder struct{ varint.Reader }

// err returns ErrDamaged if any read has failed.
func (d *valueDecoder) err() error {
	if d.Short {
		return ErrDamaged
	}
	return nil
}

// readBytes reads a length-prefixed string. The result aliases the stored value, and is nil for an empty string.
func (d *valueDecoder) readBytes() []byte {
	if text := d.Bytes(); len(text) > 0 {
		return text
	}
	return nil
}

// readRecord reads what appendRecord has written.
func (d *valueDecoder) readRecord() stream.Out {
	out := stream.Out{Port: string(d.readBytes()), Key: d.readBytes(), Body: d.readBytes()}
	for n := d.Uvarint(); n > 0 && d.err() == nil; n-- {
		if out.Header == nil {
			out.Header = make(map[string]string)
		}
		name := string(d.readBytes())
		out.Header[name] = string(d.readBytes())
	}
	return out
}
