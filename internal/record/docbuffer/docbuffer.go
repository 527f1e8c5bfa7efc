// Package docbuffer defines documents with buffers: JSON in which some values are bytes or arrays that are not spelled as text.
// It does no I/O of its own.
//
// Such a document has three forms:
//
//   - In a handler, it is JSON text and a Set. Where a buffer belongs, the text has a reference: a string with the buffer's
//     ID. Code that moves fields or lines, such as a merge, therefore needs to know nothing about buffers.
//   - On a link or on disk, it is one marked record with the text and the buffers that this refers to (record.go).
//   - In the pipe of a function, it is a section, followed by the usual frame (section.go).
//
// A small value whose type JSON lacks, such as a date, is held in its reference instead (typed.go).
//
// Code that needs the values as JSON calls AppendText (text.go).
//
// A string is a reference only if the document's own Set has its ID. An ID is a seeded hash of the buffer, and whoever makes a
// buffer takes the seed from something that the author of the input does not know. Text from outside thus remains text.
package docbuffer

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/zeebo/xxh3"
)

// MaxBytes limits the buffers of one document together.
const MaxBytes = 256 << 20

// ErrTooLarge is the error of a document that exceeds MaxBytes.
var ErrTooLarge = fmt.Errorf("the document has more than %d MiB of bytes and arrays: yield it in parts", MaxBytes>>20)

// maxDimensions is the limit of numpy.
const maxDimensions = 64

// Kind says what a function gets for a buffer.
type Kind string

// The kinds of buffers.
const (
	Bytes  Kind = "bytes"
	Array  Kind = "array"  // of numpy, or a typed array of JavaScript
	Tensor Kind = "tensor" // of PyTorch
	Number Kind = "number" // a NaN or an infinity, which JSON lacks, as one float64
	Typed  Kind = "typed"  // the Marker of a record's typed values, which has no data
)

// DType is the type of an array's elements, under numpy's name.
type DType string

// itemSizes has the size in bytes of each DType.
var itemSizes = map[DType]int{
	"bool": 1, "int8": 1, "int16": 2, "int32": 4, "int64": 8, "uint8": 1, "uint16": 2, "uint32": 4, "uint64": 8,
	"float16": 2, "bfloat16": 2, "float32": 4, "float64": 8, "complex64": 8, "complex128": 16,
}

// ItemSize returns the size of an element in bytes, or 0 if t is not a known type.
func (t DType) ItemSize() int { return itemSizes[t] }

// Notation names the JSON encoder of the process that has made an array. Its floats are printed as that encoder would, so that the
// text of a document does not depend on whether it has traveled with buffers.
type Notation string

// The notations. They differ only in exponents, and in the ".0" of an integral float.
const (
	Python     Notation = ""
	Orjson     Notation = "orjson"
	JavaScript Notation = "javascript"
	Postgres   Notation = "postgres" // only for Spelled bytes, whose text is then that of a bytea
)

// Descriptor says how to read the data of a buffer.
type Descriptor struct {
	Kind Kind `json:"kind"`
	// DType is "" for Bytes, and for an array whose type only numpy knows, such as dates or strings.
	DType DType `json:"dtype,omitempty"`
	Shape []int `json:"shape,omitempty"` // empty for Bytes, and for an array without dimensions
	// Numpy is the dtype that numpy must restore if DType does not say it, as for a big-endian array. Only runners interpret it.
	Numpy string `json:"numpy,omitempty"`
	// JSON is the text of an array without a DType, or "" if it has none.
	JSON     string   `json:"json,omitempty"`
	Notation Notation `json:"notation,omitempty"`
	// Spelled means that the text is that of a Parquet tap, which has strings for bytes, NaN and infinity. Without it, bytes have no
	// text, and NaN becomes null.
	Spelled bool `json:"spelled,omitempty"`
}

// validate returns an error unless d can describe that many bytes.
func (d *Descriptor) validate(size int) error {
	switch {
	case size < 0:
		return errors.New("a buffer has a negative size")
	case size > MaxBytes:
		return ErrTooLarge
	case d.Kind == Number && (d.DType != "float64" || len(d.Shape) > 0):
		return errors.New("a number is not a single float64")
	case d.Kind == Typed && size == 0:
		return nil
	case d.Kind != Bytes && d.Kind != Array && d.Kind != Tensor && d.Kind != Number:
		return fmt.Errorf("a buffer has the unknown kind %.20q", d.Kind)
	case len(d.Shape) > maxDimensions || slices.ContainsFunc(d.Shape, func(n int) bool { return n < 0 }):
		return errors.New("an array has an invalid shape")
	case d.Kind == Bytes && (d.DType != "" || len(d.Shape) > 0):
		return errors.New("bytes have a dtype or a shape")
	case d.Kind == Bytes, d.DType == "" && d.Numpy != "":
		return nil
	case d.DType.ItemSize() == 0:
		return fmt.Errorf("an array has the unknown dtype %.20q", d.DType)
	}
	want := d.DType.ItemSize()
	for _, n := range d.Shape {
		want = min(want*min(n, MaxBytes+1), MaxBytes+1) // The bounds prevent an overflow, and keep a later zero effective.
	}
	if want != size {
		return fmt.Errorf("an array of %s with the shape %v has %d bytes", d.DType, d.Shape, size)
	}
	return nil
}

// ID identifies a buffer within a document.
type ID [16]byte

// Buffer is one value. Nobody modifies it once it is made.
type Buffer struct {
	ID ID
	Descriptor
	Data []byte // An array is in row-major order, and little-endian if it has a DType.

	isBorrowed bool // Data is valid only until the Emit call that has passed it returns
}

// New returns a buffer that retains data. Equal arguments give equal IDs.
func New(seed uint64, d Descriptor, data []byte) Buffer {
	var storage [64]byte
	seed = xxh3.HashSeed(appendDescriptor(storage[:0], &d), seed)
	return Buffer{ID: xxh3.Hash128Seed(data, seed).Bytes(), Descriptor: d, Data: data}
}

// NewNumber returns the buffer for a NaN or an infinity.
func NewNumber(f float64) Buffer {
	return New(0, Descriptor{Kind: Number, DType: "float64"}, binary.LittleEndian.AppendUint64(nil, math.Float64bits(f)))
}

// IsNaN reports whether b is a Number that is not an infinity.
func (b *Buffer) IsNaN() bool {
	return b.Kind == Number && math.IsNaN(math.Float64frombits(binary.LittleEndian.Uint64(b.Data)))
}

// referencePrefix starts a reference, which continues with the ID in hexadecimal and a quote. References are stored, so their
// form must never change.
const referencePrefix = `"weir-buffer:`

const referenceBytes = len(referencePrefix) + 2*len(ID{}) + len(`"`)

// AppendReference appends the JSON string that stands for b.
func (b *Buffer) AppendReference(dst []byte) []byte {
	return append(hex.AppendEncode(append(dst, referencePrefix...), b.ID[:]), '"')
}

// Set holds the buffers that some text may refer to, and perhaps others. A nil *Set is empty. Only the code that has made a set
// may add to it, and only until it passes the set on.
type Set struct {
	buffers []Buffer
	indexOf map[ID]int // nil while a linear search is quicker
	bytes   int
	isFile  bool // see NewFileSet

	converted *conversion // see AfterConversion
}

// maxLinearSearch is the most buffers that a Set holds without an index.
const maxLinearSearch = 8

// NewSet returns a set of the given buffers.
func NewSet(buffers ...Buffer) *Set {
	s := &Set{buffers: make([]Buffer, 0, len(buffers))}
	for i := range buffers {
		s.Add(&buffers[i])
	}
	return s
}

// NewFileSet returns the set of the document {path, bytes}, which stands for a file within the handler of a function.
func NewFileSet(content Buffer) *Set {
	s := NewSet(content)
	s.isFile = true
	return s
}

// IsFileSet reports whether NewFileSet has returned s.
func (s *Set) IsFileSet() bool { return s != nil && s.isFile }

// Add adds b, unless the set has its ID.
func (s *Set) Add(b *Buffer) {
	if s.find(b.ID) != nil {
		return
	}
	s.buffers, s.bytes = append(s.buffers, *b), s.bytes+len(b.Data)
	if len(s.buffers) <= maxLinearSearch {
		return
	}
	if s.indexOf == nil {
		s.indexOf = make(map[ID]int)
	}
	for i := len(s.indexOf); i < len(s.buffers); i++ {
		s.indexOf[s.buffers[i].ID] = i
	}
}

// With adds the buffers of other to s, and returns s. If s is nil, it returns a new set, or nil if other is empty too.
func (s *Set) With(other *Set) *Set {
	for b := range other.All() {
		if s == nil {
			s = new(Set)
		}
		s.Add(b)
	}
	return s
}

// Union returns a set with the buffers of both, which may be one of them. It modifies neither.
func Union(a, b *Set) *Set {
	switch {
	case a == nil || a == b:
		return b
	case b == nil:
		return a
	}
	return new(Set).With(a).With(b)
}

// Clone returns a copy of the set that shares no data with it.
func (s *Set) Clone() (clone *Set) {
	clone = clone.With(s)
	for b := range clone.All() {
		b.Data, b.isBorrowed = bytes.Clone(b.Data), false
	}
	return clone
}

// Retained returns the set in a form that an emitter may keep until its handler returns. That is s itself, unless a SectionReader is
// about to reuse its memory.
func (s *Set) Retained() *Set {
	if s != nil && slices.ContainsFunc(s.buffers, func(b Buffer) bool { return b.isBorrowed }) {
		return s.Clone()
	}
	return s
}

// Bytes returns the size of all data.
func (s *Set) Bytes() int {
	if s == nil {
		return 0
	}
	return s.bytes
}

// String describes the set without its data.
func (s *Set) String() string { return fmt.Sprintf("%d bytes in buffers", s.Bytes()) }

// All returns the buffers in the order in which they were added.
func (s *Set) All() iter.Seq[*Buffer] {
	return func(yield func(*Buffer) bool) {
		for i := 0; s != nil && i < len(s.buffers) && yield(&s.buffers[i]); i++ {
		}
	}
}

func (s *Set) find(id ID) *Buffer {
	if s.indexOf != nil {
		if i, isFound := s.indexOf[id]; isFound {
			return &s.buffers[i]
		}
		return nil
	}
	for i := range s.buffers {
		if s.buffers[i].ID == id {
			return &s.buffers[i]
		}
	}
	return nil
}

// Lookup returns the buffer for which a JSON value stands, or nil if the value is not a reference to one of s. For a
// typed value, see TypedValue.
func (s *Set) Lookup(value []byte) *Buffer {
	if s == nil || len(value) != referenceBytes || !bytes.HasPrefix(value, []byte(referencePrefix)) || value[referenceBytes-1] != '"' {
		return nil
	}
	var id ID
	if _, err := hex.Decode(id[:], value[len(referencePrefix):referenceBytes-1]); err != nil {
		return nil
	}
	if b := s.find(id); b != nil && b.Kind != Typed {
		return b
	}
	return nil
}

// reference is the place of a reference in some text.
type reference struct {
	start, end int
	buffer     *Buffer // for a typed value, its marker
}

// value returns the typed value to which r refers in text.
func (r reference) value(text []byte) Value { return parseValue(text[r.start:r.end]) }

// references returns the references in text, including those of typed values.
func (s *Set) references(text []byte) iter.Seq[reference] {
	const commonPrefix = `weir-` // without the quote, at which a search would stop far more often
	return func(yield func(reference) bool) {
		for offset := 1; s != nil && offset < len(text); {
			n := bytes.Index(text[offset:], []byte(commonPrefix))
			if n < 0 {
				return
			}
			start := offset + n - 1
			b, size := s.typedReferenceAt(text[start:])
			if b == nil {
				b, size = s.Lookup(text[start:min(start+referenceBytes, len(text))]), referenceBytes
			}
			if b == nil {
				size = len(commonPrefix)
			} else if !yield(reference{start, start + size, b}) {
				return
			}
			offset = start + size + 1
		}
	}
}

// UsedBy returns the buffers of s to which text refers, in the order of their first references, or nil if there are none.
func (s *Set) UsedBy(text []byte) *Set {
	var used *Set
	leading := 0 // how many references so far are to the first buffers of s, in order. That is usual, and needs no new set.
	for r := range s.references(text) {
		switch b := r.buffer; {
		case used != nil:
			used.Add(b)
		case leading < len(s.buffers) && b == &s.buffers[leading]:
			if leading++; leading == len(s.buffers) {
				return s
			}
		case leading > 0 && b == &s.buffers[leading-1]:
		default:
			used = NewSet(s.buffers[:leading]...)
			used.Add(b)
		}
	}
	if used != nil || leading == 0 {
		return used
	}
	return NewSet(s.buffers[:leading]...)
}

// Consumer may be implemented by a handler or a sink that can work with references. Any other gets the result of AppendText.
type Consumer interface {
	TakesBuffers() bool
}

// IsTakenBy reports whether a handler or a sink gets its records with their buffers.
func IsTakenBy(receiver any) bool {
	c, isConsumer := receiver.(Consumer)
	return isConsumer && c.TakesBuffers()
}

// WithDigests returns text with a SHA-256 of each buffer's value in place of its reference, whose ID differs between runs. The
// result is for the key of a cache, and so must never change. It is not JSON, and equals no document without buffers. A typed
// value counts as its JSON.
func (s *Set) WithDigests(text []byte) []byte {
	var result []byte
	copied := 0
	text = s.Untyped(text)
	for r := range s.references(text) {
		b, hash := r.buffer, sha256.New()
		hash.Write(appendDescriptor(nil, &Descriptor{Kind: b.Kind, DType: b.DType, Shape: b.Shape, Numpy: b.Numpy}))
		hash.Write(b.Data)
		result, copied = hash.Sum(append(append(result, text[copied:r.start]...), SectionStart)), r.end
	}
	if result == nil {
		return text
	}
	return append(result, text[copied:]...)
}
