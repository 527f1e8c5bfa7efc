package docbuffer

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"iter"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/rawjson"
)

// maxTextBytes limits what the buffers of a record add to its text. A float takes about five times its size.
const maxTextBytes = 256 << 20

var (
	errBytesHaveNoText = errors.New("has bytes, which JSON cannot hold: remove it, convert it with base64.b64encode(value).decode(), or write Parquet")
	errTextTooLong     = fmt.Errorf("has an array whose JSON exceeds %d MiB: remove it, or write Parquet", maxTextBytes>>20)
)

// AppendText appends text with the JSON of each buffer in place of its reference. An array becomes nested lists. The error names the
// field that has no JSON form.
func AppendText(dst, text []byte, s *Set) ([]byte, error) {
	return appendTextOfRange(dst, text, 0, len(text), s, false)
}

// AppendSpelledText is AppendText, except that all bytes are spelled as a Parquet tap would. It is for hashes and keys.
func AppendSpelledText(dst, text []byte, s *Set) ([]byte, error) {
	return appendTextOfRange(dst, text, 0, len(text), s, true)
}

// ForFilter returns a copy of text for a filter that only validates it, such as accept. A value without any JSON form is a summary.
func ForFilter(text []byte, s *Set) []byte {
	if converted, err := AppendSpelledText(nil, text, s); err == nil {
		return converted
	}
	return AppendSummary(nil, text, s)
}

// AppendTextOfFields is AppendText for the top-level fields of one document that needsText selects by their names. The other fields
// keep their references. If needsText is nil, it selects all.
func AppendTextOfFields(dst, document []byte, s *Set, needsText func(name string) bool) (_ []byte, err error) {
	if needsText == nil || !bytes.HasPrefix(document[rawjson.SkipWhitespace(document, 0):], []byte("{")) {
		return AppendText(dst, document, s)
	}
	start, copied := len(dst), 0
	for f := range fieldsOf(document) {
		if strings.HasPrefix(f.name, typedPrefix[1:]) { // The field may have any name.
			return AppendText(dst[:start], document, s)
		}
		if needsText(f.name) {
			if dst, err = appendTextOfRange(append(dst, document[copied:f.start]...), document, f.start, f.end, s, false); err != nil {
				return nil, err
			}
			copied = f.end
		}
	}
	return append(dst, document[copied:]...), nil
}

// AppendRestored appends output, which was computed from asText, a result of AppendTextOfFields for original. Each top-level field that
// still has its value of asText gets that of original.
func AppendRestored(dst, output, asText, original []byte) []byte {
	valuesOf := func(document []byte) map[string][]byte {
		values := make(map[string][]byte)
		for f := range fieldsOf(document) {
			values[f.name] = document[f.start:f.end]
		}
		return values
	}
	texts, originals, copied := valuesOf(asText), valuesOf(original), 0
	for f := range fieldsOf(output) {
		if value := originals[f.name]; value != nil && bytes.Equal(output[f.start:f.end], texts[f.name]) {
			dst, copied = append(append(dst, output[copied:f.start]...), value...), f.end
		}
	}
	return append(dst, output[copied:]...)
}

// field is a member of an object, with the offsets of its value.
type field struct {
	name       string
	start, end int
}

// fieldsOf returns the top-level fields of a document, up to its first syntax error. Only an object has any.
func fieldsOf(document []byte) iter.Seq[field] {
	return func(yield func(field) bool) {
		i := rawjson.SkipWhitespace(document, 0)
		if i == len(document) || document[i] != '{' {
			return
		}
		for i = rawjson.SkipWhitespace(document, i+1); i < len(document) && document[i] == '"'; {
			nameEnd := rawjson.StringEnd(document, i)
			if nameEnd < 0 {
				return
			}
			start := skipSeparator(document, nameEnd)
			end := rawjson.ValueEnd(document, start)
			if end < 0 || !yield(field{string(rawjson.AppendUnescaped(nil, document[i+1:nameEnd-1])), start, end}) {
				return
			}
			i = skipSeparator(document, end)
		}
	}
}

// skipSeparator returns the offset after the colon or comma that follows i, and after the white space around it.
func skipSeparator(text []byte, i int) int {
	return rawjson.SkipWhitespace(text, min(rawjson.SkipWhitespace(text, i)+1, len(text)))
}

// AppendTextOrSummary is AppendText, except that each value without a JSON form, such as bytes, becomes its summary.
func AppendTextOrSummary(dst, text []byte, s *Set) []byte {
	copied := 0
	for r := range s.references(text) {
		reference := text[r.start:r.end]
		dst, copied = append(dst, text[copied:r.start]...), r.end
		if converted, err := AppendText(dst, reference, s); err == nil {
			dst = converted
		} else {
			dst = AppendSummary(dst, reference, s)
		}
	}
	return append(dst, text[copied:]...)
}

// AppendSummary appends text with a short string in place of each reference, such as "<uint8 array 224x224x3>". It is for people.
func AppendSummary(dst, text []byte, s *Set) []byte {
	copied := 0
	for r := range s.references(text) {
		b := r.buffer
		if dst, copied = append(dst, text[copied:r.start]...), r.end; b.Kind == Typed {
			dst = r.value(text).AppendJSON(dst)
			continue
		}
		if b.Kind == Bytes {
			dst = fmt.Appendf(dst, `"<%d bytes>"`, len(b.Data))
			continue
		}
		if b.Kind == Number {
			dst = (&Descriptor{Spelled: true}).appendFloat(dst, math.Float64frombits(decodeUint(b.Data)))
			continue
		}
		shape := strings.ReplaceAll(strings.Trim(fmt.Sprint(b.Shape), "[]"), " ", "x")
		dst = fmt.Appendf(dst, `"<%s>"`, strings.TrimSpace(fmt.Sprint(b.DType, " ", b.Kind, " ", shape)))
	}
	return append(dst, text[copied:]...)
}

func appendTextOfRange(dst, text []byte, start, end int, s *Set, spellsBytes bool) (_ []byte, err error) {
	copied, limit := start, len(dst)+end-start+maxTextBytes
	for r := range s.references(text[start:end]) {
		dst, copied = append(dst, text[copied:start+r.start]...), start+r.end
		if r.buffer.Kind == Typed {
			dst = r.value(text[start:]).AppendJSON(dst)
		} else if dst, err = r.buffer.appendJSON(dst, limit, spellsBytes); err != nil {
			return nil, fmt.Errorf("%s %w", describeField(s.Untyped(text[:copied])), err)
		}
	}
	return append(dst, text[copied:end]...), nil
}

// describeField names the value with which text ends.
func describeField(text []byte) string {
	line := text[bytes.LastIndexByte(text, '\n')+1:]
	decoder := jsontext.NewDecoder(bytes.NewReader(line), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	for decoder.InputOffset() < int64(len(line)) {
		if _, err := decoder.ReadToken(); err != nil {
			return "a field"
		}
	}
	if path := slices.Collect(decoder.StackPointer().Tokens()); len(path) > 0 {
		return fmt.Sprintf("the field %.200q", strings.Join(path, "."))
	}
	return "the document"
}

// appendJSON appends the value of b, unless dst would grow beyond limit.
func (b *Buffer) appendJSON(dst []byte, limit int, spellsBytes bool) ([]byte, error) {
	switch {
	case len(dst) > limit:
		return nil, errTextTooLong
	case b.Kind == Bytes && b.Notation == Postgres:
		return append(hex.AppendEncode(append(dst, `"\\x`...), b.Data), '"'), nil
	case b.Kind == Bytes && (b.Spelled || spellsBytes):
		return AppendSpelledBytes(dst, b.Data), nil
	case b.Kind == Bytes:
		return nil, errBytesHaveNoText
	case b.JSON != "":
		return append(dst, b.JSON...), nil
	}
	appendItem := b.itemFormat()
	if appendItem == nil {
		return nil, fmt.Errorf("has an array of %s%s, which JSON cannot hold: convert it with astype", b.DType, b.Numpy)
	}
	w := listWriter{text: dst, data: b.Data, itemSize: b.DType.ItemSize(), limit: limit, appendItem: appendItem}
	if w.write(b.Shape); len(w.text) > limit {
		return nil, errTextTooLong
	}
	return w.text, nil
}

// listWriter writes an array as nested lists. It stops once the text exceeds limit.
type listWriter struct {
	text, data      []byte
	itemSize, limit int
	appendItem      func(dst, item []byte) []byte
}

func (w *listWriter) write(shape []int) {
	if len(shape) == 0 {
		w.text, w.data = w.appendItem(w.text, w.data), w.data[w.itemSize:]
		return
	}
	w.text = append(w.text, '[')
	for i := 0; i < shape[0] && len(w.text) <= w.limit; i++ {
		if i > 0 {
			w.text = append(w.text, ',')
		}
		w.write(shape[1:])
	}
	w.text = append(w.text, ']')
}

// itemFormat returns the function that appends the JSON of an element, or nil if there is none.
func (b *Buffer) itemFormat() func(dst, item []byte) []byte {
	size := b.DType.ItemSize()
	switch b.DType {
	case "bool":
		return func(dst, item []byte) []byte { return strconv.AppendBool(dst, item[0] != 0) }
	case "uint8", "uint16", "uint32", "uint64":
		return func(dst, item []byte) []byte { return strconv.AppendUint(dst, decodeUint(item[:size]), 10) }
	case "int8", "int16", "int32", "int64":
		unusedBits := 64 - 8*size
		return func(dst, item []byte) []byte {
			return strconv.AppendInt(dst, int64(decodeUint(item[:size]))<<unusedBits>>unusedBits, 10)
		}
	case "float16":
		return func(dst, item []byte) []byte { return b.appendFloat(dst, DecodeFloat16(item)) }
	case "bfloat16", "float32": // The former is the upper half of the latter.
		return func(dst, item []byte) []byte {
			return b.appendFloat(dst, float64(math.Float32frombits(uint32(decodeUint(item[:size])<<(32-8*size)))))
		}
	case "float64":
		return func(dst, item []byte) []byte {
			return b.appendFloat(dst, math.Float64frombits(decodeUint(item[:size])))
		}
	}
	return nil
}

func decodeUint(littleEndian []byte) (n uint64) {
	for i, b := range littleEndian {
		n |= uint64(b) << (8 * i)
	}
	return n
}

// appendFloat appends the shortest digits that give f as a double.
func (d *Descriptor) appendFloat(dst []byte, f float64) []byte {
	minPlain, maxPlain := 1e-4, 1e16 // the range of numbers without an exponent
	switch d.Notation {
	case Orjson:
		minPlain = 1e-5
	case JavaScript:
		minPlain, maxPlain = 1e-6, 1e21
	}
	switch magnitude := math.Abs(f); {
	case !d.Spelled && math.IsNaN(f):
		return append(dst, "null"...)
	case math.IsNaN(f):
		return append(dst, `"NaN"`...)
	case math.IsInf(f, 1):
		return append(dst, `"Infinity"`...)
	case math.IsInf(f, -1):
		return append(dst, `"-Infinity"`...)
	case f == 0 && d.Notation == JavaScript:
		return append(dst, '0')
	case f != 0 && (magnitude < minPlain || magnitude >= maxPlain):
		dst = strconv.AppendFloat(dst, f, 'e', -1, 64)
		if n := len(dst); d.Notation != Python && string(dst[n-4:n-1]) == "e-0" { // Only Python pads the exponent.
			return append(dst[:n-2], dst[n-1])
		}
		return dst
	case f == math.Trunc(f) && d.Notation != JavaScript:
		return append(strconv.AppendFloat(dst, f, 'f', -1, 64), ".0"...)
	}
	return strconv.AppendFloat(dst, f, 'f', -1, 64)
}

// DecodeFloat16 decodes a half-precision float, which has a sign bit, five exponent bits and ten fraction bits.
func DecodeFloat16(v []byte) float64 {
	half := binary.LittleEndian.Uint16(v)
	exponent, fraction := int(half>>10&31), float64(half&1023)
	f := math.Ldexp(1024+fraction, exponent-25)
	switch {
	case exponent == 0:
		f = math.Ldexp(fraction, -24)
	case exponent == 31 && fraction == 0:
		f = math.Inf(1)
	case exponent == 31:
		f = math.NaN()
	}
	return math.Copysign(f, float64(int16(half))) // int16(half) is negative if the sign bit is set.
}

// AppendSpelledBytes appends binary data as a JSON string, with \xNN for quotes, backslashes and bytes that are not printable
// ASCII. That is the spelling of DuckDB and of a Parquet tap, whose positions count it, so it must never change.
func AppendSpelledBytes(dst, v []byte) []byte {
	dst = append(dst, '"')
	for chunk := range slices.Chunk(v, spellingChunkBytes) {
		// Each byte writes eight, of which the next one overwrites the surplus. A branch would be mispredicted half of the time.
		dst = slices.Grow(dst, maxSpelledBytes*len(chunk)+8)
		spare, n := dst[len(dst):cap(dst)], 0
		for _, b := range chunk {
			spelling := spellings[b]
			binary.LittleEndian.PutUint64(spare[n:n+8:n+8], spelling)
			n += int(spelling >> 56)
		}
		dst = dst[:len(dst)+n]
	}
	return append(dst, '"')
}

const (
	maxSpelledBytes = len(`\\xFF`)
	// spellingChunkBytes limits the capacity that AppendSpelledBytes reserves and may not need.
	spellingChunkBytes = 4 << 10
)

// spellings has the text of each byte in little-endian order, with its length in the highest byte.
var spellings = func() (table [256]uint64) {
	const digits = "0123456789ABCDEF"
	for b := range table {
		text := [8]byte{byte(b), 7: 1}
		if b < ' ' || b > '~' || b == '"' || b == '\'' || b == '\\' {
			text = [8]byte{'\\', '\\', 'x', digits[b>>4], digits[b&15], 7: byte(maxSpelledBytes)}
		}
		table[b] = binary.LittleEndian.Uint64(text[:])
	}
	return table
}()

var referencePattern = regexp.MustCompile(referencePrefix + `[0-9a-f]{32}"`)

// HideReferences returns text with a placeholder for each reference. It is for messages that lack the buffers for AppendSummary.
func HideReferences(text []byte) []byte {
	return referencePattern.ReplaceAllLiteral(StripTypes(text), []byte(`"<bytes or array>"`))
}
