package csv

// This file is the fast path for converting ordinary CSV rows to JSON. It scans eight bytes at a time in a uint64, and
// leaves every unusual or invalid row to the general path, FileFormat.Append. It does no I/O.
//
// With only the general path, a run that counts rows by one of their six columns takes 1.4 times the CPU time.

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"slices"
	"unicode/utf8"

	"weir/internal/base/rawjson"
)

const (
	lowBits  = 0x0101010101010101 // the lowest bit of each byte; times c, it repeats the byte c
	highBits = 0x8080808080808080 // the highest bit of each byte
	// shortCopyBytes is the size of the fixed-length copy in appendShort. Most names and values are shorter.
	shortCopyBytes = 32
)

// A fastPathColumn is a column with the precomputed JSON that the fast path (AppendPlain) writes before each value.
type fastPathColumn struct {
	column
	prefix   []byte // a comma, the key and, for a string, the opening quote
	prunable bool   // No later step reads the column, so pruned rows omit it.
	// skippable counts the columns from this one on that a pruned row omits, and whose values need no check. The last column is
	// never among them. syntaxBytes is the size of the JSON of all earlier columns, without their values.
	skippable, syntaxBytes int
}

func newFastPathColumn(c column) fastPathColumn {
	prefix := append(append(make([]byte, 0, shortCopyBytes), ','), c.key...)
	if !c.numeric {
		prefix = append(prefix, '"')
	}
	return fastPathColumn{column: c, prefix: prefix}
}

// SetRequiredColumns configures pruning, which omits unused columns from a row. A pruned row retains the named columns.
// It also retains enough leading columns to fill headBytes bytes of JSON, because error messages quote the start of a
// row, and must read the same with and without pruning.
func (f *FileFormat) SetRequiredColumns(names []string, headBytes int) {
	for i := range f.fastPathColumns {
		c := &f.fastPathColumns[i]
		c.prunable = headBytes <= 0 && !slices.Contains(names, c.name)
		if !c.unnamed {
			headBytes -= len(c.prefix) + 1
		}
		if i+1 < len(f.fastPathColumns) {
			f.fastPathColumns[i+1].syntaxBytes = c.syntaxBytes + len(c.prefix) + len(`"`)
		}
	}
	for i := len(f.fastPathColumns) - 2; i >= 0; i-- {
		c := &f.fastPathColumns[i]
		if c.skippable = 0; c.member == nil && (f.selected != nil || c.prunable && !c.numeric && !c.unnamed) {
			c.skippable = 1 + f.fastPathColumns[i+1].skippable
		}
	}
}

// AppendPlain is the fast path. It converts the first row of text to a JSON object, appends that to dst, and returns as
// n how many bytes of text it has consumed. It handles only a plain row: one that is valid, is one complete line and
// has at least one value. For anything else, n is 0.
//
// The object equals the one that Append produces. If pruned is set, it lacks the columns that are not required (see
// SetRequiredColumns), and omitted is the number of bytes that this saves. Omitted columns are still validated.
func (f *FileFormat) AppendPlain(dst, text []byte, pruned bool) (_ []byte, n, omitted int) {
	prevLen := len(dst)
	valueBytes := 0
	var scannedBits uint64 // the OR of all scanned 8-byte words; a high bit means that UTF-8 must be validated
	seps := lowBits * uint64(f.sep)
	for i := 0; i < len(f.fastPathColumns); i++ {
		if c := &f.fastPathColumns[i]; c.skippable > 1 && (pruned || f.selected != nil) {
			fields, size, skippedBits := skipFields(text[n:], c.skippable, seps)
			i, n, valueBytes, scannedBits = i+fields, n+size, valueBytes+size-fields, scannedBits|skippedBits
			if f.selected == nil {
				omitted += f.fastPathColumns[i].syntaxBytes - c.syntaxBytes + size - fields
			}
		}
		terminators := seps
		quoted := n < len(text) && text[n] == '"'
		if quoted {
			terminators = 0
			n++
		}
		start := n
		for n+8 <= len(text) {
			word := binary.LittleEndian.Uint64(text[n:])
			scannedBits |= word
			if found := findSpecialByte(word, terminators); found != 0 {
				n += bits.TrailingZeros64(found) / 8
				break
			}
			n += 8
		}
		value := text[start:n]
		terminator := f.sep
		if i == len(f.fastPathColumns)-1 {
			terminator = '\n'
		}
		switch {
		case !quoted && n < len(text) && text[n] == terminator:
			n++
		case quoted && n+1 < len(text) && text[n] == '"' && text[n+1] == terminator:
			n += 2
		case !quoted && n+1 < len(text) && text[n] == '\r' && text[n+1] == '\n' && terminator == '\n':
			n += 2
		default:
			scannedBits = highBits // finishField does not track non-ASCII bytes, so force the UTF-8 validation.
			if value, n = f.finishField(value, text, n, quoted, terminator); n == 0 {
				return nil, 0, 0
			}
		}
		valueBytes += len(value)
		c := &f.fastPathColumns[i]
		if c.member != nil {
			c.member.text = c.member.text[:0]
		} else if f.selected != nil {
			continue
		}
		if c.unnamed && len(value) == 0 { // The header gave this column no name, so its empty values are left out.
			continue
		}
		if c.numeric && !f.isValidJSONNumber(value) {
			var err error
			// Rewrite the number in JSON syntax. f.decoded is a reusable buffer.
			if f.decoded, err = f.appendNumber(f.decoded[:0], value, c.name); err != nil {
				return nil, 0, 0
			}
			value = f.decoded
		}
		switch omit := pruned && c.prunable; {
		case c.member != nil:
			if c.member.text = append(append(c.member.text, c.prefix...), value...); !c.numeric {
				c.member.text = append(c.member.text, '"')
			}
		case omit && c.numeric:
			omitted += len(c.prefix) + len(value)
		case omit:
			omitted += len(c.prefix) + len(value) + len(`"`)
		case c.numeric:
			dst = appendShort(appendShort(dst, c.prefix), value)
		default:
			dst = append(appendShort(appendShort(dst, c.prefix), value), '"')
		}
	}
	dst = f.joinSelected(dst)
	// Leave the row to the general path if it has no values, if all its columns were omitted, if it is not valid UTF-8,
	// or if it repeats the file's header row.
	if valueBytes == 0 || len(dst) == prevLen || scannedBits&highBits != 0 && !utf8.Valid(text[:n]) ||
		len(f.fastPathColumns) > 1 && bytes.Equal(text[:n], f.header) {
		return nil, 0, 0
	}
	dst[prevLen] = '{' // Overwrite the first comma.
	return append(dst, '}'), n, omitted
}

// skipFields skips up to limit fields at the start of text, by counting the separator that is repeated in seps. It stops before a
// field with a quote or any other special byte. size includes the separators, and scannedBits is the OR of all scanned words.
func skipFields(text []byte, limit int, seps uint64) (fields, size int, scannedBits uint64) {
	for n := 0; n+8 <= len(text); n += 8 {
		word := binary.LittleEndian.Uint64(text[n:])
		scannedBits |= word
		// Adding 0x7f to the low seven bits of a byte sets its high bit unless they are 0, and never carries into the next byte.
		differs := word ^ seps
		found := ^(differs&^highBits + ^uint64(highBits) | differs) & highBits
		special := findSpecialByte(word, 0) &^ found // A tab may be the separator.
		if count := bits.OnesCount64(found); special == 0 && fields+count < limit {
			fields += count
			continue
		}
		end := n
		for found &= special&-special - 1; found != 0 && fields < limit; found &= found - 1 {
			fields, end = fields+1, n+bits.TrailingZeros64(found)/8+1
		}
		return fields, bytes.LastIndexByte(text[:end], byte(seps)) + 1, scannedBits
	}
	return 0, 0, 0
}

// findSpecialByte returns a mask whose lowest set bit is the high bit of the first special byte in word, or 0 if there
// is none. A byte is special if JSON must escape it, or if it equals the byte repeated in terminators. Any higher bits
// are meaningless.
func findSpecialByte(word, terminators uint64) uint64 {
	// Subtracting n from a byte sets its high bit if the byte is below n. The XOR turns the quote (0x22) into 0x20, and the
	// space into 0x22, so that a single test for "below 0x21" finds both control characters and quotes.
	controlOrQuote := (word ^ lowBits*0x02) - lowBits*0x21
	backslash := (word ^ lowBits*'\\') - lowBits
	terminator := (word ^ terminators) - lowBits
	return (controlOrQuote | backslash | terminator) &^ word & highBits
}

// finishField scans the rest of a field byte by byte, from offset on. head is the part that is already scanned. It
// returns the JSON-escaped value, and the offset just past the terminator. That offset is 0 if the field needs the
// general path or has a different terminator.
func (f *FileFormat) finishField(head, text []byte, offset int, quoted bool, terminator byte) (value []byte, next int) {
	value = append(f.row.text[:0], head...) // f.row.text serves as a reusable buffer.
	for quoteClosed := false; offset < len(text); offset++ {
		c := text[offset]
		var following byte
		if offset+1 < len(text) {
			following = text[offset+1]
		}
		switch {
		case !quoted && c == terminator:
			f.row.text = value
			return value, offset + 1
		case !quoted && c == '\r' && following == '\n':
		case quoteClosed, c == '\r', c == '\n', !quoted && (c < ' ' || c == '"' || c == f.sep):
			return nil, 0
		case c != '"':
			value = rawjson.CSVField.AppendByte(value, c)
		case following == '"':
			value = rawjson.CSVField.AppendByte(value, c)
			offset++
		default:
			quoted, quoteClosed = false, true
		}
	}
	return nil, 0
}

// isValidJSONNumber reports whether value can be copied to JSON as it is, without a call to appendNumber. It recognizes
// only digits with an optional minus sign and decimal point.
func (f *FileFormat) isValidJSONNumber(value []byte) bool {
	if len(value) > 0 && value[0] == '-' {
		value = value[1:]
	}
	intDigits := countDigits(value)
	switch {
	case intDigits == 0, intDigits > 1 && value[0] == '0':
		return false
	case intDigits == len(value):
		return true
	case value[intDigits] != '.', f.dialect.Decimal == ",":
		return false
	}
	fraction := value[intDigits+1:]
	mayBeThousands := f.sep == ';' && len(fraction) == 3 // In a file with semicolons, 1.234 often means 1234.
	return len(fraction) > 0 && countDigits(fraction) == len(fraction) && !mayBeThousands
}

// countDigits returns the number of leading digits in text.
func countDigits(text []byte) (n int) {
	for n < len(text) && text[n]-'0' <= 9 {
		n++
	}
	return n
}

// appendShort is like append, but avoids a call to memmove for short text. It may overwrite the spare capacity of dst.
func appendShort(dst, text []byte) []byte {
	n := len(dst)
	if len(text) > shortCopyBytes || cap(text) < shortCopyBytes || cap(dst)-n < shortCopyBytes {
		return append(dst, text...)
	}
	chunk := [shortCopyBytes]byte(text[:shortCopyBytes])
	*(*[shortCopyBytes]byte)(dst[n : n+shortCopyBytes]) = chunk
	return dst[:n+len(text)]
}
