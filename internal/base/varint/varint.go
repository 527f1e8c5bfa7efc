// Package varint reads and writes sequences of uvarints, and of texts that follow their lengths.
package varint

import "encoding/binary"

// Reader reads from the start of Rest. Past the end it returns zeros, so a caller may check Short once, after its last read.
type Reader struct {
	Rest  []byte // These bytes are not read yet. There are none once Short is set.
	Short bool   // The input has ended early, or has a number of more than 64 bits.
}

// Uvarint reads a uvarint.
func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.Rest)
	if n <= 0 {
		*r = Reader{Short: true}
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Bytes reads what AppendBytes wrote. The result is a part of the input.
func (r *Reader) Bytes() []byte {
	n := r.Uvarint()
	if n > uint64(len(r.Rest)) {
		*r = Reader{Short: true}
		return nil
	}
	text := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return text
}

// AppendBytes appends the length of a text, and the text.
func AppendBytes[T ~string | ~[]byte](b []byte, text T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}
