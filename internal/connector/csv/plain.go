package csv

// This file is pure: it converts ordinary rows, and looks at eight bytes at a time.

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"slices"
	"unicode/utf8"
)

const (
	ones  = 0x0101010101010101
	highs = 0x8080808080808080
	// shortBytes is how much appendShort copies at once. Most names and values are shorter.
	shortBytes = 32
)

// plainColumn is a column as AppendPlain writes it.
type plainColumn struct {
	column
	prefix []byte // a comma, the key, and the opening quote of a string
	unread bool   // A pruned row lacks it.
}

func newPlainColumn(c column) plainColumn {
	prefix := append(append(make([]byte, 0, shortBytes), ','), c.key...)
	if !c.number {
		prefix = append(prefix, '"')
	}
	return plainColumn{column: c, prefix: prefix}
}

// SetRequiredColumns says what a pruned row has: the named columns, and at least so many of the whole row's first bytes.
func (f *FileFormat) SetRequiredColumns(names []string, headBytes int) {
	for i := range f.plain {
		c := &f.plain[i]
		c.unread = headBytes <= 0 && !slices.Contains(names, c.name)
		if !c.unnamed {
			headBytes -= len(c.prefix) + 1
		}
	}
}

// AppendPlain appends the row that text begins with as a JSON object, and returns how many bytes the row has. It returns 0 for all but
// a right row of one whole line that has a value. The object is that of Append, or, if it is pruned, shorter by the omitted bytes.
// Omitted columns are checked like the others.
func (f *FileFormat) AppendPlain(body, text []byte, pruned bool) (_ []byte, n, omitted int) {
	had := len(body)
	filled := 0     // bytes of values
	var seen uint64 // all words of the row, joined by OR
	seps := ones * uint64(f.sep)
	for i := range f.plain {
		ends := seps
		quoted := n < len(text) && text[n] == '"'
		if quoted {
			ends = 0
			n++
		}
		from := n
		for n+8 <= len(text) {
			word := binary.LittleEndian.Uint64(text[n:])
			seen |= word
			if found := specials(word, ends); found != 0 {
				n += bits.TrailingZeros64(found) / 8
				break
			}
			n += 8
		}
		value := text[from:n]
		end := f.sep
		if i == len(f.plain)-1 {
			end = '\n'
		}
		switch {
		case !quoted && n < len(text) && text[n] == end:
			n++
		case quoted && n+1 < len(text) && text[n] == '"' && text[n+1] == end:
			n += 2
		case !quoted && n+1 < len(text) && text[n] == '\r' && text[n+1] == '\n' && end == '\n':
			n += 2
		default:
			seen = highs
			if value, n = f.finishField(value, text, n, quoted, end); n == 0 {
				return nil, 0, 0
			}
		}
		filled += len(value)
		c := &f.plain[i]
		if c.unnamed && len(value) == 0 {
			continue
		}
		if c.number && !f.isPlainNumber(value) {
			var err error
			if f.decoded, err = f.appendNumber(f.decoded[:0], value, c.name); err != nil {
				return nil, 0, 0
			}
			value = f.decoded
		}
		switch omit := pruned && c.unread; {
		case omit && c.number:
			omitted += len(c.prefix) + len(value)
		case omit:
			omitted += len(c.prefix) + len(value) + len(`"`)
		case c.number:
			body = appendShort(appendShort(body, c.prefix), value)
		default:
			body = append(appendShort(appendShort(body, c.prefix), value), '"')
		}
	}
	if filled == 0 || len(body) == had || seen&highs != 0 && !utf8.Valid(text[:n]) || len(f.plain) > 1 && bytes.Equal(text[:n], f.header) {
		return nil, 0, 0
	}
	body[had] = '{' // in place of the first comma
	return append(body, '}'), n, omitted
}

// specials sets the high bit of the first byte of a word that JSON escapes, or that equals the bytes of ends. Higher bits mean nothing.
func specials(word, ends uint64) uint64 {
	controlOrQuote := (word ^ ones*0x02) - ones*0x21 // The XOR swaps the quote with the space.
	backslash := (word ^ ones*'\\') - ones
	end := (word ^ ends) - ones
	return (controlOrQuote | backslash | end) &^ word & highs
}

// finishField reads the rest of a field that has begun with head, byte by byte from an offset of text. It returns the value with the
// escapes of JSON, and the offset behind end. That is 0 if the field is not ordinary, or ends otherwise.
func (f *FileFormat) finishField(head, text []byte, at int, quoted bool, end byte) (value []byte, next int) {
	value = append(f.row.text[:0], head...)
	for closed := false; at < len(text); at++ {
		c := text[at]
		var following byte
		if at+1 < len(text) {
			following = text[at+1]
		}
		switch {
		case !quoted && c == end:
			f.row.text = value
			return value, at + 1
		case !quoted && c == '\r' && following == '\n':
		case closed, c == '\r', c == '\n', !quoted && (c < ' ' || c == '"' || c == f.sep):
			return nil, 0
		case c != '"':
			value = appendEscaped(value, c)
		case following == '"':
			value = appendEscaped(value, c)
			at++
		default:
			quoted, closed = false, true
		}
	}
	return nil, 0
}

// isPlainNumber reports whether a value is digits, perhaps with a sign and a point, that appendNumber leaves as they are.
func (f *FileFormat) isPlainNumber(value []byte) bool {
	if len(value) > 0 && value[0] == '-' {
		value = value[1:]
	}
	whole := countDigits(value)
	switch {
	case whole == 0, whole > 1 && value[0] == '0':
		return false
	case whole == len(value):
		return true
	case value[whole] != '.', f.set.Decimal == ",":
		return false
	}
	fraction := value[whole+1:]
	mayBeThousands := f.sep == ';' && len(fraction) == 3
	return len(fraction) > 0 && countDigits(fraction) == len(fraction) && !mayBeThousands
}

// countDigits returns how many digits a text begins with.
func countDigits(text []byte) (n int) {
	for n < len(text) && text[n]-'0' <= 9 {
		n++
	}
	return n
}

// appendShort is append without a call for a short text. It may overwrite the spare capacity of dst.
func appendShort(dst, text []byte) []byte {
	n := len(dst)
	if len(text) > shortBytes || cap(text) < shortBytes || cap(dst)-n < shortBytes {
		return append(dst, text...)
	}
	chunk := [shortBytes]byte(text[:shortBytes])
	*(*[shortBytes]byte)(dst[n : n+shortBytes]) = chunk
	return dst[:n+len(text)]
}
