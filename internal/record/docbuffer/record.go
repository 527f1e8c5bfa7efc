package docbuffer

// A record with buffers has the header Header, and this body. Numbers are uvarints, and a string is its length and its bytes:
//
//	0xFF 'w' 'b' 1 │ the text, as a string │ for each buffer: its ID, its descriptor, and its data as a string
//
// A descriptor is the strings Kind, DType, Numpy, JSON and Notation, then Spelled as 0 or 1, the number of dimensions, and each
// dimension. Such records are stored in journals and dead letters, so this format must never change.

import (
	"bytes"
	"encoding/binary"
	"maps"

	"github.com/zeebo/xxh3"
)

// Header is the name of the mark. Only weir sets it, and no handler sees it.
const Header = "weir-buffers"

// MaxRecordBytes limits the body of a record with buffers. It allows for the largest record-max, and for the descriptors.
const MaxRecordBytes = MaxBytes + 128<<20

// magic starts the body. No text starts with its first byte.
const magic = "\xffwb\x01"

// onlyMark is the headers of most marked records. Nobody modifies the headers of a record.
var onlyMark = map[string]string{Header: "1"}

// Mark returns header with the mark. The caller must not modify the result.
func Mark(header map[string]string) map[string]string {
	if len(header) == 0 {
		return onlyMark
	}
	header = maps.Clone(header)
	maps.Copy(header, onlyMark)
	return header
}

// Unmark returns header without the mark. It does not modify header.
func Unmark(header map[string]string) map[string]string {
	switch {
	case header == nil || header[Header] == "":
		return header
	case len(header) == 1:
		return nil
	}
	header = maps.Clone(header)
	delete(header, Header)
	return header
}

// IsMarked reports whether a body and its headers are those of a record with buffers.
func IsMarked(body []byte, header map[string]string) bool {
	return header != nil && bytes.HasPrefix(body, []byte(magic)) && header[Header] != ""
}

// AppendBody appends the body of the record for text and all buffers of s.
func AppendBody(dst, text []byte, s *Set) []byte {
	dst = appendString(append(dst, magic...), text)
	for b := range s.All() {
		dst = appendString(appendDescriptor(append(dst, b.ID[:]...), &b.Descriptor), b.Data)
	}
	return dst
}

// BodyBytes returns an upper bound for the size of the result of AppendBody.
func BodyBytes(text []byte, s *Set) int {
	const fixedBytesPerBuffer = 64 // the ID, the short strings, and the lengths
	size := len(magic) + binary.MaxVarintLen64 + len(text) + s.Bytes()
	for b := range s.All() {
		size += fixedBytesPerBuffer + len(b.Numpy) + len(b.JSON) + binary.MaxVarintLen64*len(b.Shape)
	}
	return size
}

// Pack returns the body and the headers of the record for text. That has the buffers of s to which text refers, and is text
// itself if there are none.
func Pack(text []byte, header map[string]string, s *Set) ([]byte, map[string]string) {
	if s = s.UsedBy(text); s == nil {
		return text, Unmark(header)
	}
	return AppendBody(make([]byte, 0, BodyBytes(text, s)), text, s), Mark(header)
}

// Unpack reverses Pack. The results share the memory of body. A record that is not marked, or not valid, is returned as it is.
func Unpack(body []byte, header map[string]string) (text []byte, _ map[string]string, _ *Set) {
	if !IsMarked(body, header) {
		return body, header, nil
	}
	r := bodyReader{rest: body[len(magic):]}
	text, s := r.readString(), new(Set)
	for len(r.rest) > 0 {
		var b Buffer
		copy(b.ID[:], r.read(len(b.ID)))
		b.Descriptor = r.readDescriptor()
		b.Data = r.readString()
		r.isInvalid = r.isInvalid || b.validate(len(b.Data)) != nil
		s.Add(&b)
	}
	if r.isInvalid {
		return body, header, nil
	}
	return text, Unmark(header), s
}

// TextOf returns the text of a record, with its references. It is cheaper than Unpack.
func TextOf(body []byte, header map[string]string) []byte {
	if !IsMarked(body, header) {
		return body
	}
	r := bodyReader{rest: body[len(magic):]}
	return r.readString()
}

// UntypedBytesOf returns the size of a record's text, with JSON for its typed values.
func UntypedBytesOf(body []byte, header map[string]string) int {
	text, _, s := Unpack(body, header)
	return s.UntypedBytes(text)
}

// IsLongerThan reports whether a record exceeds a limit such as record-max, which buffers and types do not count toward.
func IsLongerThan(body []byte, header map[string]string, limit int) bool {
	return len(TextOf(body, header)) > limit && UntypedBytesOf(body, header) > limit
}

// MayLackText reports whether a record has buffers, other than a single marker.
func MayLackText(body []byte, header map[string]string) bool {
	if !IsMarked(body, header) {
		return false
	}
	r := bodyReader{rest: body[len(magic):]}
	r.readString()
	r.read(len(ID{}))
	return string(r.rest) != markerTail
}

// markerTail follows the ID of a marker in a body.
var markerTail = string(appendString(appendDescriptor(nil, &Descriptor{Kind: Typed}), ""))

// Sum returns the hash of a record's body for its ID. text and s are the results of Unpack. Types do not change an ID.
func Sum(body, text []byte, s *Set) uint64 {
	if !s.HasTypedValues() {
		return xxh3.Hash(body)
	}
	if text = s.Untyped(text); !s.HasOnlyTypedValues() {
		text, _ = Pack(text, nil, s)
	}
	return xxh3.Hash(text)
}

func appendString[T ~string | ~[]byte](dst []byte, s T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(s))), s...)
}

func appendDescriptor(dst []byte, d *Descriptor) []byte {
	for _, s := range [...]string{string(d.Kind), string(d.DType), d.Numpy, d.JSON, string(d.Notation)} {
		dst = appendString(dst, s)
	}
	var spelled byte
	if d.Spelled {
		spelled = 1
	}
	dst = append(dst, spelled, byte(len(d.Shape)))
	for _, n := range d.Shape {
		dst = binary.AppendUvarint(dst, uint64(n))
	}
	return dst
}

// bodyReader reads the fields of a body. After the first error, it returns empty values.
type bodyReader struct {
	rest      []byte
	isInvalid bool
}

func (r *bodyReader) read(n int) (field []byte) {
	if n < 0 || n > len(r.rest) {
		r.rest, r.isInvalid = nil, true
		return nil
	}
	field, r.rest = r.rest[:n:n], r.rest[n:]
	return field
}

func (r *bodyReader) readNumber() int {
	n, size := binary.Uvarint(r.rest)
	if size == 0 {
		size = -1
	}
	r.read(size)
	return int(n)
}

func (r *bodyReader) readString() []byte { return r.read(r.readNumber()) }

func (r *bodyReader) readDescriptor() (d Descriptor) {
	d.Kind, d.DType = Kind(r.readString()), DType(r.readString())
	d.Numpy, d.JSON, d.Notation = string(r.readString()), string(r.readString()), Notation(r.readString())
	d.Spelled = r.readNumber() == 1
	for range min(r.readNumber(), maxDimensions+1) { // validate rejects the surplus.
		d.Shape = append(d.Shape, r.readNumber())
	}
	return d
}
