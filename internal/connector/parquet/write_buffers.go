package parquet

// This file adds the bytes and arrays of a line to their columns. If a column has the buffer's own type, the data is copied.
// Otherwise the buffer counts as its JSON, and fits if that does.
//
// A list whose arrays had one shape in the sample has a coltype.Field.Shape:
//
//   - With one dimension, only Arrow's metadata states the length. Any length fits, and the file then does not state one.
//   - With more, the column is a tensor, which is stored as a flat list. Another shape does not fit, because it would be lost.
//     Widening makes the column nested lists.

import (
	"fmt"
	"slices"
	"strings"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/failure/reasoncode"
	"weir/internal/record/docbuffer"
)

// SkipArrays implements connector.ArrayRowBuffer.
func (b *rowBuffer) SkipArrays() { b.skipsArrays = true }

// addBuffer appends a buffer as the value of field s.
func (b *rowBuffer) addBuffer(s *outputField, buffer *docbuffer.Buffer, rep uint8) error {
	isBytes := buffer.Kind == docbuffer.Bytes
	mayBecomeFloat := s.isInferredInteger && s.Arrow.DurationTick == 0 && b.mayChange(s)
	switch times, marker := coltype.ExpandTimes(buffer); {
	case times != nil:
		return b.parseOther(s, times, marker, rep)
	case coltype.LosesDataAsJSON(buffer) && !s.isDeclared:
		return fmt.Errorf("%s is an array of %.100s, which Parquet would not hold exactly: return one array for each field, or convert it with astype",
			s.displayPath, buffer.Numpy)
	case buffer.IsNaN() && !s.IsFloat() && !mayBecomeFloat: // pandas marks any missing value that way.
		return b.appendNull(s, rep)
	case coltype.KindOfBuffer(buffer) == "" && buffer.JSON == "":
		return fmt.Errorf("%s is an array of %s%s, for which Parquet has no type: convert it with astype", s.displayPath, buffer.DType, buffer.Numpy)
	case s.IsTensor() && !slices.Equal(buffer.Shape, s.Shape):
		return s.shapeMismatchError(fmt.Sprintf("is %s", docbuffer.AppendSummary(nil, buffer.AppendReference(nil), b.buffers)))
	case isBytes && (s.Kind == coltype.KindBlob || s.Kind == coltype.KindBytea) && (s.Width == 0 || s.Width == len(buffer.Data)):
		c := &b.columns[s.firstColumn]
		if c.hasBuffers = true; s.Width == 0 {
			c.data = coltype.AppendLengthPrefixed(c.data, buffer.Data)
		} else {
			c.data = append(c.data, buffer.Data...)
		}
		b.appendLevels(s, s.Def, rep)
		return nil
	}
	shape := buffer.Shape
	if s.IsTensor() {
		shape = []int{s.ShapeLength()}
	}
	// An array without elements takes the other path, which limits the number of its empty lists.
	if leaf := s.elementAt(len(shape)); leaf != nil && leaf.HoldsElements(buffer.DType) && len(buffer.Data) > 0 {
		if b.skipsArrays && s.Arrow.Length == 0 {
			return nil
		}
		b.columns[leaf.firstColumn].hasBuffers = true
		return b.appendArray(s, shape, buffer.Data, buffer.DType, rep)
	}
	var text []byte
	if s.Kind == coltype.KindJSON || s.Kind == coltype.KindText {
		text, _ = docbuffer.AppendText(nil, buffer.AppendReference(nil), b.buffers) // NaN is null, as in any other text.
	} else {
		text = coltype.JSONOfBuffer(buffer)
	}
	if text == nil {
		return b.typeMismatchError(s, buffer.AppendReference(nil))
	}
	return b.parseOther(s, text, nil, rep)
}

// elementAt returns the field inside that many lists, of which s is the first, or nil if there are fewer, or if
// an inner one is a tensor.
func (s *outputField) elementAt(depth int) *outputField {
	for ; depth > 0; depth-- {
		if s.Kind != coltype.KindList || s.children[0].IsTensor() {
			return nil
		}
		s = s.children[0]
	}
	return s
}

// arrayChunkElements is how many elements of an array are appended between two checks of the page's size.
const arrayChunkElements = 64 << 10

// appendArray appends an array with at least one element. An element takes up to six times its size until it is in a page, so a
// large array ends pages as it goes.
func (b *rowBuffer) appendArray(s *outputField, shape []int, data []byte, dtype docbuffer.DType, rep uint8) error {
	c := &b.columns[s.firstColumn]
	switch len(shape) {
	case 0:
		c.data = s.AppendElements(c.data, data, dtype)
		b.appendLevels(s, s.Def, rep)
		return nil
	case 1:
		element, itemSize := s.children[0], len(data)/shape[0]
		for chunk := range slices.Chunk(data, arrayChunkElements*itemSize) {
			if len(c.data) >= 2*bufferPageBytes { // A row below bufferPageBytes stays in one page.
				b.endPageInRow(s.firstColumn)
			}
			c.data = element.AppendElements(c.data, chunk, dtype)
			c.defs = appendRepeated(c.defs, element.Def, len(chunk)/itemSize)
			c.reps, rep = appendRepeated(append(c.reps, rep), s.Rep+1, len(chunk)/itemSize-1), s.Rep+1
		}
		return b.checkLength(s, shape[0])
	}
	for part := range slices.Chunk(data, len(data)/shape[0]) {
		if err := b.appendArray(s.children[0], shape[1:], part, dtype, rep); err != nil {
			return err
		}
		rep = s.Rep + 1
	}
	return b.checkLength(s, shape[0])
}

// appendRepeated appends n copies of a level.
func appendRepeated(levels []uint8, level uint8, n int) []uint8 {
	start := len(levels)
	levels = slices.Grow(levels, n)[:start+n]
	added := levels[start:]
	for filled := copy(added, []uint8{level}); filled < n; filled *= 2 {
		copy(added[filled:], added[:filled])
	}
	return levels
}

// checkLength records that a list lacks its fixed size. If that size is from the input and cannot be dropped, it rejects the list.
func (b *rowBuffer) checkLength(s *outputField, length int) error {
	differsFromInput := s.Arrow.Length > 0 && length != s.Arrow.Length
	if differsFromInput && (!b.mayWiden || s.Arrow.Extension != "") {
		return s.misfitErrorf("%s has %d items, but %s list of %d: set another type with columns on the sink",
			s.displayPath, length, reasoncode.InputTypePhrase, s.Arrow.Length)
	}
	if differsFromInput || len(s.Shape) == 1 && length != s.Shape[0] {
		b.markUneven(s.Field)
	}
	return nil
}

func (b *rowBuffer) markUneven(list *coltype.Field) {
	if !slices.Contains(b.unevenLists, list) {
		b.unevenLists = append(b.unevenLists, list)
	}
}

// parseTensor consumes a JSON array whose opening bracket has been read. It is either nested like the tensor, or flat, as a tap
// reads it.
func (b *rowBuffer) parseTensor(s *outputField, rep uint8) error {
	if b.peek() == '[' {
		return b.parseDimensions(s, s.Shape, rep)
	}
	return b.parseDimensions(s, []int{s.ShapeLength()}, rep)
}

// parseDimensions consumes the rest of a JSON array that must have the given shape, as elements of the flat list s.
func (b *rowBuffer) parseDimensions(s *outputField, shape []int, rep uint8) (err error) {
	for i := 0; i < shape[0] && err == nil; i, rep = i+1, s.Rep+1 {
		switch {
		case b.peek() == ']', i > 0 && !b.consume(','), len(shape) > 1 && !b.consume('['):
			return s.shapeMismatchError("has another shape")
		case len(shape) > 1:
			err = b.parseDimensions(s, shape[1:], rep)
		default:
			err = b.parseValue(s.children[0], rep)
		}
	}
	if err == nil && !b.consume(']') {
		return s.shapeMismatchError("has another shape")
	}
	return err
}

func (s *outputField) shapeMismatchError(found string) error {
	return s.misfitErrorf("%s %s, but %s gave it the shape %v: for any shape, set its type to %s with columns on the sink",
		s.displayPath, found, reasoncode.InferredSchemaPhrase, s.Shape, s.children[0].TypeName()+strings.Repeat("[]", len(s.Shape)))
}
