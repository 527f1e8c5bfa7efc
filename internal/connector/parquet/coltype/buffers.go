package coltype

// This file gives types to the bytes and arrays of package docbuffer, and converts their data to PLAIN values. It does no I/O.

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"slices"

	"weir/internal/record/docbuffer"
)

// TensorExtension is the name of Arrow's type for arrays of one shape. It stores each as a flat list.
const TensorExtension = "arrow.fixed_shape_tensor"

// kindByDType has the kind that holds the elements of an array. Parquet has no complex numbers, and no bfloat16, which a real holds exactly.
var kindByDType = map[docbuffer.DType]Kind{
	"bool": KindBoolean, "int8": KindTinyint, "int16": KindSmallint, "int32": KindInteger, "int64": KindBigint,
	"uint8": KindUTinyint, "uint16": KindUSmallint, "uint32": KindUInteger, "uint64": KindUBigint,
	"float16": KindFloat16, "bfloat16": KindReal, "float32": KindReal, "float64": KindDouble,
}

// DType returns the type that an array has for values of s, or "" if there is none.
func (s *Field) DType() docbuffer.DType {
	for dtype, kind := range kindByDType {
		if kind == s.Kind && dtype != "bfloat16" {
			return dtype
		}
	}
	return ""
}

// KindOfBuffer returns the kind of bytes or of an array's elements, or "" if Parquet has none.
func KindOfBuffer(b *docbuffer.Buffer) Kind {
	if b.Kind == docbuffer.Bytes {
		return KindBlob
	}
	return kindByDType[b.DType]
}

// JSONOfBuffer returns a buffer as a tap would spell it, so that NaN and infinity remain. It returns nil if there is no such text.
func JSONOfBuffer(b *docbuffer.Buffer) []byte {
	spelled := *b
	spelled.Spelled = b.Spelled || b.Kind != docbuffer.Bytes
	text, _ := docbuffer.AppendText(nil, b.AppendReference(nil), docbuffer.NewSet(spelled)) // The caller explains nil.
	return text
}

// resolveBuffers gives s and the fields within it the types of the buffers and typed values that they have observed. If those differ from each
// other, or from the field's JSON values, they count as JSON too.
func (s *Field) resolveBuffers(depth int) {
	if buffers := s.observed.buffers; buffers != nil && !s.adoptBufferType(buffers, depth) {
		for _, b := range buffers {
			if text := JSONOfBuffer(b); text != nil {
				s.observe(text, nil, depth)
			} else {
				s.fallBackToJSON("its values have no common type")
			}
		}
	}
	s.adoptTypeOfValues()
	for _, f := range s.Fields {
		f.resolveBuffers(depth + 1)
	}
}

// adoptBufferType gives s the type of the buffers, and reports whether there is one that also holds its other values.
func (s *Field) adoptBufferType(buffers []*docbuffer.Buffer, depth int) bool {
	kind, shape := KindOfBuffer(buffers[0]), buffers[0].Shape
	hasOtherType := func(b *docbuffer.Buffer) bool { return KindOfBuffer(b) != kind || len(b.Shape) != len(shape) }
	hasOtherShape := func(b *docbuffer.Buffer) bool { return !slices.Equal(b.Shape, shape) }
	hasOnlyEmptyLists := s.Kind == KindList && len(s.Fields) == 0 && len(shape) > 0
	switch {
	case kind == "" || slices.ContainsFunc(buffers, hasOtherType) || depth+len(shape) > maxNestingDepth:
		return false
	case kind == KindBlob && (s.Kind == "" || s.Kind == KindText): // A string is how a tap spells bytes.
		s.observed.nonFinite = nil
	case s.observed.nonFinite != nil, s.Kind != "" && !hasOnlyEmptyLists:
		return false
	case s.observed.hasNull && len(shape) > 1: // Arrow's tensors cannot be null for all readers.
	case s.Kind == "" && len(buffers[0].Data) > 0 && !slices.ContainsFunc(buffers, hasOtherShape):
		s.Shape = slices.Clone(shape)
	}
	for range shape {
		s.Kind = KindList
		s.AddField("", new(Field))
		s = s.Fields[0]
	}
	s.Kind = kind
	return true
}

// IsTensor reports whether s is a flat list that stores arrays with several dimensions.
func (s *Field) IsTensor() bool { return len(s.Shape) > 1 }

// ShapeLength returns the number of elements in an array of s.Shape, or a number above docbuffer.MaxBytes.
func (s *Field) ShapeLength() int {
	length := 1
	for _, n := range s.Shape {
		length = min(length*min(n, math.MaxInt32), math.MaxInt32)
	}
	return length
}

// hasValidShape reports whether s has no Shape, or is a list of primitive values with a possible one.
func (s *Field) hasValidShape() bool {
	if len(s.Shape) == 0 {
		return true
	}
	isFlatList := s.Kind == KindList && len(s.Fields) == 1 && len(s.Fields[0].Fields) == 0
	return isFlatList && slices.Min(s.Shape) > 0 && s.ShapeLength() <= docbuffer.MaxBytes
}

type tensorMetadata struct {
	Shape       []int `json:"shape"`
	Permutation []int `json:"permutation,omitempty"`
}

// Traits returns s.Arrow, with what s.Shape adds to it.
func (s *Field) Traits() ArrowTraits {
	t := s.Arrow
	if len(s.Shape) > 0 {
		t.Length = s.ShapeLength()
	}
	if s.IsTensor() {
		metadata, _ := json.Marshal(tensorMetadata{Shape: s.Shape}) // Numbers cannot cause an error.
		t.Extension, t.ExtensionMetadata = TensorExtension, base64.StdEncoding.EncodeToString(metadata)
	}
	return t
}

// Shape returns the shape of each value that the traits describe, or nil.
func (t ArrowTraits) Shape() []int {
	var tensor tensorMetadata
	metadata, _ := base64.StdEncoding.DecodeString(t.ExtensionMetadata) // Invalid metadata is no JSON either.
	if t.Extension == TensorExtension && json.Unmarshal(metadata, &tensor) == nil && tensor.Permutation == nil {
		return tensor.Shape
	} else if t.Length > 0 {
		return []int{t.Length}
	}
	return nil
}

// AdoptShapes gives s and each field within it the Shape, the time zone and the unit that the traits of its path describe.
func (s *Field) AdoptShapes(path string, traitsByPath map[string]ArrowTraits) {
	t := traitsByPath[path]
	s.Shape, s.Arrow.TimeZone, s.Arrow.DurationTick = t.Shape(), t.TimeZone, t.DurationTick
	if !s.hasValidShape() {
		s.Shape = nil
	}
	for _, f := range s.Fields {
		f.AdoptShapes(ChildPath(path, f.Name), traitsByPath)
	}
}

// CommonTraits returns the traits that hold for the rows of two files. It fails if that would lose the shape of a tensor, or mix classes.
func CommonTraits(a, b map[string]ArrowTraits) (map[string]ArrowTraits, error) {
	common := make(map[string]ArrowTraits)
	for _, traitsByPath := range []map[string]ArrowTraits{a, b} {
		for path, own := range traitsByPath {
			t := a[path]
			if t.ClassLabels != b[path].ClassLabels && t.ClassLabels != "" && b[path].ClassLabels != "" {
				return nil, fmt.Errorf("the Parquet file and the new rows differ in the class labels of %s: move the file away", path)
			}
			if t.DurationTick != b[path].DurationTick {
				return nil, fmt.Errorf("the Parquet file and the new rows differ in the unit of %s: move the file away", path)
			}
			if !t.unify(b[path]) {
				if own.Extension == TensorExtension {
					return nil, fmt.Errorf("the Parquet file and the new rows differ in the shape of %s: move the file away", path)
				}
				t.Extension, t.ExtensionMetadata = "", ""
			}
			common[path] = t
		}
	}
	return common, nil
}

// HoldsElements reports whether AppendElements can write the elements of an array to a column of this type.
func (s *Field) HoldsElements(dtype docbuffer.DType) bool {
	return s.Kind == kindByDType[dtype] || s.Kind == KindDouble && dtype == "float32"
}

// AppendElements appends the data of an array as PLAIN values, with one byte for each boolean. Most types need only a copy.
func (s *Field) AppendElements(dst, data []byte, dtype docbuffer.DType) []byte {
	le := binary.LittleEndian
	switch {
	case dtype == "bool":
		dst = slices.Grow(dst, len(data))
		for _, b := range data {
			dst = append(dst, min(b, 1))
		}
		return dst
	case dtype == "float32" && s.Kind == KindDouble:
		for ; len(data) > 0; data = data[4:] {
			dst = le.AppendUint64(dst, math.Float64bits(float64(math.Float32frombits(le.Uint32(data)))))
		}
		return dst
	case dtype == "uint8":
		return appendAs32Bits(dst, data, 1, func(v []byte) uint32 { return uint32(v[0]) })
	case dtype == "int8":
		return appendAs32Bits(dst, data, 1, func(v []byte) uint32 { return uint32(int8(v[0])) })
	case dtype == "uint16":
		return appendAs32Bits(dst, data, 2, func(v []byte) uint32 { return uint32(le.Uint16(v)) })
	case dtype == "int16":
		return appendAs32Bits(dst, data, 2, func(v []byte) uint32 { return uint32(int16(le.Uint16(v))) })
	case dtype == "bfloat16": // A bfloat16 is the upper half of a float32.
		return appendAs32Bits(dst, data, 2, func(v []byte) uint32 { return uint32(le.Uint16(v)) << 16 })
	}
	return append(dst, data...)
}

// appendAs32Bits widens elements that are smaller than any number that Parquet stores.
func appendAs32Bits(dst, data []byte, itemSize int, widen func([]byte) uint32) []byte {
	for ; len(data) > 0; data = data[itemSize:] {
		dst = binary.LittleEndian.AppendUint32(dst, widen(data))
	}
	return dst
}
