// Package varint encodes and decodes sequences of uvarints and length-prefixed byte strings.
package varint

import "encoding/binary"

// Reader decodes values from the start of its field Rest. After a failure it returns zero values, so a caller only needs
// to check the error flag, Short, once after its last read.
type Reader struct {
	Rest []byte // the unread input; empty once Short is set
	// Short is set if the input was too short for a value, or has a number of more than 64 bits. It then stays set.
	Short bool
}

// Uvarint reads an unsigned varint.
func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.Rest)
	if n <= 0 {
		*r = Reader{Short: true}
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Bytes reads a byte string that AppendBytes wrote. The result is a subslice of the input.
func (r *Reader) Bytes() []byte {
	n := r.Uvarint()
	if n > uint64(len(r.Rest)) {
		*r = Reader{Short: true}
		return nil
	}
	value := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return value
}

// AppendBytes appends the length of value as a uvarint, followed by value itself.
func AppendBytes[T ~string | ~[]byte](b []byte, value T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(value))), value...)
}
