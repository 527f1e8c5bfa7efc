package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
)

// MaxBatchBytes is the greatest Size of a batch, in bytes. Pebble's own limit is 2 GiB on 32-bit machines.
const MaxBatchBytes = 1 << 30

// Batch is a list of changes, which are applied in order. Its methods copy their arguments. The zero value is empty.
type Batch struct {
	data []byte // For each change it has an op and two strings, each behind its length as a uvarint.
}

type op byte

const (
	opSet op = iota + 1
	opDelete
	opDeleteRange
)

var errBatch = errors.New("a batch of state is malformed")

// ParseBatch returns the batch whose Bytes are data, which it keeps.
func ParseBatch(data []byte) (*Batch, error) {
	b := &Batch{data}
	return b, b.each(func(op, []byte, []byte) error { return nil })
}

// Set gives a key a value.
func (b *Batch) Set(key, value []byte) { b.add(opSet, key, value) }

// Delete removes a key, if it is there.
func (b *Batch) Delete(key []byte) { b.add(opDelete, key, nil) }

// DeleteRange removes the keys that Scan(from, to) yields. Each range slows reads for some seconds, so it is for many keys at once.
func (b *Batch) DeleteRange(from, to []byte) {
	if !emptyRange(from, to) {
		b.add(opDeleteRange, from, to)
	}
}

// Size returns the bytes of the changes; 0: there are none.
func (b *Batch) Size() int { return len(b.data) }

// Bytes returns the encoded batch, which is valid until the batch changes.
func (b *Batch) Bytes() []byte { return b.data }

// Clone returns a batch with the same changes.
func (b *Batch) Clone() *Batch { return &Batch{bytes.Clone(b.data)} }

// Reset empties the batch, and keeps its memory.
func (b *Batch) Reset() { b.data = b.data[:0] }

// Validate returns an error if the batch is too large to commit.
func (b *Batch) Validate() error {
	if b.Size() > MaxBatchBytes {
		return fmt.Errorf("store %d bytes of state at once: the limit is %d", b.Size(), MaxBatchBytes)
	}
	return nil
}

func (b *Batch) add(o op, key, value []byte) {
	b.data = append(b.data, byte(o))
	b.data = append(binary.AppendUvarint(b.data, uint64(len(key))), key...)
	b.data = append(binary.AppendUvarint(b.data, uint64(len(value))), value...)
}

// each yields the changes. The value of a range is its end.
func (b *Batch) each(yield func(o op, key, value []byte) error) error {
	for data := b.data; len(data) > 0; {
		o := op(data[0])
		key, rest, hasKey := cutString(data[1:])
		value, rest, hasValue := cutString(rest)
		known := o == opSet || o == opDelete || o == opDeleteRange && !emptyRange(key, value)
		if !hasKey || !hasValue || !known {
			return errBatch
		}
		if err := yield(o, key, value); err != nil {
			return err
		}
		data = rest
	}
	return nil
}

func cutString(data []byte) (s, rest []byte, ok bool) {
	size, n := binary.Uvarint(data)
	if n <= 0 || size > uint64(len(data)-n) {
		return nil, nil, false
	}
	return data[n:][:size], data[n:][size:], true
}

func emptyRange(from, to []byte) bool { return len(to) > 0 && bytes.Compare(from, to) >= 0 }
