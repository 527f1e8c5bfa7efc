package operator

// This file has the stored format, which DESIGN.md describes. It is pure.

import (
	"encoding/binary"
	"errors"

	"weir/stream"
)

// The first bytes of the keys of this package.
const (
	keyFormat = 1
	keyNote   = 2
	keyNext   = 3
	keySeen   = 4
	keyFailed = 5
	keyOutbox = 6
)

// The kinds of entries in a page of the outbox.
const (
	entryRecord = 0
	entryStamp  = 1
)

// ErrDamaged says that a store has something that no operator has written, or lacks something.
var ErrDamaged = errors.New("its stored state is damaged: start over with --from-start")

// key makes a key that sorts by its numbers.
func key(kind byte, numbers ...uint64) []byte {
	k := []byte{kind}
	for _, n := range numbers {
		k = binary.BigEndian.AppendUint64(k, n)
	}
	return k
}

// numberOf returns how many entries of the outbox precede a position.
func numberOf(at stream.Position) uint64 {
	if len(at) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(at)
}

// StampOf returns the note of the last Tx.Stamp before a position of the tap half. It is empty if there was none.
func StampOf(at stream.Position) []byte { return at[min(len(at), 8):] }

func appendText[T string | []byte](dst []byte, text T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}

func appendOut(dst []byte, out stream.Out) []byte {
	dst = appendText(dst, out.Port)
	dst = appendText(dst, out.Key)
	dst = appendText(dst, out.Body)
	dst = binary.AppendUvarint(dst, uint64(len(out.Header)))
	for name, value := range out.Header {
		dst = appendText(appendText(dst, name), value)
	}
	return dst
}

// decoder reads a stored value. After an error it returns zeros.
type decoder struct {
	rest []byte
	err  error
}

func (d *decoder) number() uint64 {
	n, size := binary.Uvarint(d.rest)
	if size <= 0 {
		*d = decoder{err: ErrDamaged}
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

// text returns a part of the value, or nil for an empty text.
func (d *decoder) text() (text []byte) {
	switch size := d.number(); {
	case size > uint64(len(d.rest)):
		*d = decoder{err: ErrDamaged}
	case size > 0:
		text = d.rest[:size:size]
		d.rest = d.rest[size:]
	}
	return text
}

func (d *decoder) out() stream.Out {
	out := stream.Out{Port: string(d.text()), Key: d.text(), Body: d.text()}
	for n := d.number(); n > 0 && d.err == nil; n-- {
		if out.Header == nil {
			out.Header = make(map[string]string)
		}
		name := string(d.text())
		out.Header[name] = string(d.text())
	}
	return out
}
