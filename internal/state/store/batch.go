package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"weir/internal/base/varint"
)

// MaxBatchBytes is the largest Size of a batch that can be committed. A Store keeps its data in the key-value engine
// Pebble, whose own limit is 2 GiB on 32-bit machines.
const MaxBatchBytes = 1 << 30

// Batch is a list of changes to a Store, which are committed atomically and applied in order. Its encoding is
// independent of Pebble, and is also the form in which commits travel to replicas. Its methods copy their
// arguments. The zero value is an empty batch.
type Batch struct {
	data []byte // for each change: an opKind, a key and a value, the last two each preceded by a uvarint length
}

type opKind byte

const (
	opSet opKind = iota + 1
	opDelete
	opDeleteRange
)

var errMalformedBatch = errors.New("a batch of state is malformed")

// ParseBatch validates data as the result of Batch.Bytes, and returns that batch. The batch retains data.
func ParseBatch(data []byte) (*Batch, error) {
	b := &Batch{data}
	return b, b.forEachOp(func(opKind, []byte, []byte) error { return nil })
}

// Set sets the value of a key.
func (b *Batch) Set(key, value []byte) { b.appendOp(opSet, key, value) }

// Delete removes a key, if it exists.
func (b *Batch) Delete(key []byte) { b.appendOp(opDelete, key, nil) }

// DeleteRange removes the keys in [from, to), where an empty to means no upper bound. Each range deletion slows
// reads for a few seconds, so use it only to remove many keys together.
func (b *Batch) DeleteRange(from, to []byte) {
	if !isEmptyRange(from, to) {
		b.appendOp(opDeleteRange, from, to)
	}
}

// Size returns the encoded size of the batch in bytes. It is 0 for an empty batch.
func (b *Batch) Size() int { return len(b.data) }

// Bytes returns the encoded batch, which is valid until the batch changes.
func (b *Batch) Bytes() []byte { return b.data }

// Clone returns a batch with the same changes.
func (b *Batch) Clone() *Batch { return &Batch{bytes.Clone(b.data)} }

// Grow reserves memory for changes of n more bytes.
func (b *Batch) Grow(n int) { b.data = slices.Grow(b.data, n) }

// Reset empties the batch, and keeps its memory.
func (b *Batch) Reset() { b.data = b.data[:0] }

// Validate returns an error if the batch is too large to commit.
func (b *Batch) Validate() error {
	if b.Size() > MaxBatchBytes {
		return fmt.Errorf("store %d bytes of state at once: the limit is %d", b.Size(), MaxBatchBytes)
	}
	return nil
}

func (b *Batch) appendOp(kind opKind, key, value []byte) {
	b.data = append(b.data, byte(kind))
	b.data = varint.AppendBytes(b.data, key)
	b.data = varint.AppendBytes(b.data, value)
}

// forEachOp calls yield for each change, and stops at the first error. For a range deletion, key and value are the
// bounds.
func (b *Batch) forEachOp(yield func(kind opKind, key, value []byte) error) error {
	for data := b.data; len(data) > 0; {
		kind := opKind(data[0])
		fields := varint.Reader{Rest: data[1:]}
		key, value := fields.Bytes(), fields.Bytes()
		valid := kind == opSet || kind == opDelete || kind == opDeleteRange && !isEmptyRange(key, value)
		if fields.Short || !valid {
			return errMalformedBatch
		}
		if err := yield(kind, key, value); err != nil {
			return err
		}
		data = fields.Rest
	}
	return nil
}

func isEmptyRange(from, to []byte) bool { return len(to) > 0 && bytes.Compare(from, to) >= 0 }
