package pqslice

// The slices of one file may differ in their types, because pyarrow infers those from each slice's values. This file finds
// the schema that holds the values of two others, and converts values to it. Merging is commutative and associative, so a
// file's types do not depend on the order of its slices:
//
//	null or missing, with any type    that type, optional
//	no values, with any type          that type; of two types without values, the one whose name sorts last
//	integers                          the smallest integer that has both ranges, or else decimal(20,0)
//	decimals, or one with an integer  the decimal with enough digits on both sides of the point; an integer has 20
//	floats                            the wider one
//	a float with any other number     double, which each value must then fit exactly
//	times or timestamps               the finer unit, whose range each value must then fit
//	structs, lists or maps            the same, with merged children
//
// Any other pair is a conflict, and so are two fields whose metadata gives their values different meanings.

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/failure/exitcode"
	"weir/internal/record/docbuffer"
)

// integerDigits is the length of the largest integer. All integers count as that long, which keeps merging associative.
const integerDigits = 20

type integerRange struct {
	bits     int
	isSigned bool
}

var (
	integerRanges = map[coltype.Kind]integerRange{
		coltype.KindTinyint: {8, true}, coltype.KindSmallint: {16, true}, coltype.KindInteger: {32, true}, coltype.KindBigint: {64, true},
		coltype.KindUTinyint: {8, false}, coltype.KindUSmallint: {16, false}, coltype.KindUInteger: {32, false}, coltype.KindUBigint: {64, false},
	}
	floatBits = map[coltype.Kind]int{coltype.KindFloat16: 16, coltype.KindReal: 32, coltype.KindDouble: 64}
)

// A typeConflict says that a column cannot have one type for all rows.
type typeConflict struct {
	column        string
	before, after string // the column's types
	reason        string // continues the sentence; may be ""
}

func (c *typeConflict) Error() string {
	return fmt.Sprintf("the column %.60q is %.200s in some rows and %.200s in others%s: declare its type with columns on the sink, "+
		"and add types: input to keep the other columns", c.column, c.before, c.after, c.reason)
}

// ExitCode returns the code for an error that a setting resolves.
func (*typeConflict) ExitCode() int { return exitcode.Config }

// mergeSchemas returns the schema for the rows of both a and b. a may be nil. If isPublished is set, readers know the types
// of a, and only its metadata and nullability may change.
func mergeSchemas(a, b *tableSchema, isPublished bool) (*tableSchema, error) {
	if a == nil {
		return b, nil
	}
	root := &tableField{form: pqfile.FormObject}
	for before, after := range pairChildren(a.root, b.root) {
		if isPublished && before != nil {
			before = before.withFinalType()
		}
		column := mergeFields(before, after)
		if column == nil || isPublished && (before == nil || !column.hasTypeOf(before)) {
			conflict := &typeConflict{column: cmp.Or(before, after).name, before: "missing", after: after.typeName() + after.meaning()}
			if before != nil {
				conflict.before = before.typeName() + before.meaning()
			}
			if column != nil {
				conflict.reason = ", and a published file cannot be widened"
			}
			return nil, conflict
		}
		root.children = append(root.children, column)
	}
	if !isPublished {
		root.sortChildren()
	}
	return &tableSchema{root: root, hasArrow: a.hasArrow || b.hasArrow, pandas: mergePandasMetadata(a.pandas, b.pandas),
		geo: mergeGeoHeaders(a.geo, b.geo), metadata: commonPairs(a.metadata, b.metadata)}, nil
}

// markFieldsWithoutValues sets tableField.hasNoValues in the schema of parts, and reports whether it has marked any field.
// The type of such a field is often only what a library assumes for no values, such as pandas' float64.
func markFieldsWithoutValues(parts []tablePart) (hasMarked bool) {
	if len(parts) == 0 {
		return false
	}
	parts[0].schema.root.walk(func(f *tableField) {
		f.hasNoValues = f.form == pqfile.FormPrimitive && !slices.ContainsFunc(parts, func(p tablePart) bool {
			m := &p.chunks[f.chunkIndex].MetaData
			return m.Statistics.NullCount != thrift.New(m.NumValues)
		})
		hasMarked = hasMarked || f.hasNoValues
	})
	return hasMarked
}

// withFinalType returns a copy of f in which no type gives way for a lack of values.
func (f *tableField) withFinalType() *tableField {
	final := *f
	final.hasNoValues, final.children = false, nil
	for _, child := range f.children {
		final.children = append(final.children, child.withFinalType())
	}
	return &final
}

// givesWayTo reports whether the merge of two fields has the type of other, whatever that of f is.
func (f *tableField) givesWayTo(other *tableField) bool {
	if f.isNull() || other.isNull() {
		return f.isNull()
	}
	return f.hasNoValues && (!other.hasNoValues || f.typeName()+f.meaning() < other.typeName()+other.meaning())
}

// pairChildren yields the corresponding children of two fields of the same form, in the order of a. One of the two is nil
// if only the other struct has the field.
func pairChildren(a, b *tableField) iter.Seq2[*tableField, *tableField] {
	return func(yield func(a, b *tableField) bool) {
		for i, child := range a.children {
			if !yield(child, b.counterpart(child, i)) {
				return
			}
		}
		for i, child := range b.children {
			if a.counterpart(child, i) == nil && !yield(nil, child) {
				return
			}
		}
	}
}

// counterpart returns the child of f that corresponds to a child of another field of the same form, or nil.
func (f *tableField) counterpart(other *tableField, indexOfOther int) *tableField {
	if f.form == pqfile.FormObject {
		return f.child(other.name, indexOfOther)
	}
	return f.children[indexOfOther]
}

func (f *tableField) sortChildren() {
	slices.SortFunc(f.children, func(a, b *tableField) int {
		return cmp.Or(cmp.Compare(a.position, b.position), strings.Compare(a.name, b.name))
	})
}

// hasTypeOf reports whether two fields differ at most in their nullability, their metadata and how values are stored.
func (f *tableField) hasTypeOf(other *tableField) bool {
	if f.form != other.form || f.valueType != other.valueType {
		return false
	}
	for a, b := range pairChildren(f, other) {
		if a == nil || b == nil || !a.hasTypeOf(b) {
			return false
		}
	}
	return true
}

// mergeFields returns the field for the values of a and b, or nil if there is none. A nil argument is a missing field.
func mergeFields(a, b *tableField) *tableField {
	if a == nil || b != nil && a.givesWayTo(b) {
		a, b = b, a
	}
	merged := *a
	if b == nil {
		merged.isOptional = true
		return merged.withoutFixedSizes()
	}
	merged.name, merged.position = min(a.name, b.name), max(a.position, b.position) // Writers differ in the name of a list's element.
	merged.isOptional = a.isOptional || b.isOptional || b.isNull()
	if b.givesWayTo(a) {
		if a.isNull() && a.pandasEntry != b.pandasEntry {
			merged.pandasEntry = ""
		}
		return merged.withoutFixedSizes()
	}
	meanTheSame := a.valueType.annotation == b.valueType.annotation && a.meaning() == b.meaning()
	if a.form != b.form || !meanTheSame || !merged.mergeContents(a, b) {
		return nil
	}
	if a.element.FieldID != b.element.FieldID {
		merged.element.FieldID = thrift.Null[int32]{}
	}
	if a.pandasEntry != b.pandasEntry {
		merged.pandasEntry = ""
	}
	// The features have the same labels, if any. datasets ignores an entry whose type is not that of the column.
	merged.geoEntry, merged.featuresEntry = mergeGeoEntries(a.geoEntry, b.geoEntry), min(a.featuresEntry, b.featuresEntry)
	if a.featuresEntry != b.featuresEntry && a.meaning() == "" {
		merged.featuresEntry = ""
	}
	var ok bool
	if merged.arrow, ok = mergeArrowTypes(a.arrow, b.arrow, merged.impliedArrowType()); !ok {
		return nil
	}
	return &merged
}

// mergeContents sets the type or the children of f, which is a copy of a. It reports whether a and b are compatible.
func (f *tableField) mergeContents(a, b *tableField) bool {
	if f.form != pqfile.FormPrimitive {
		f.children = nil
		for x, y := range pairChildren(a, b) {
			f.children = append(f.children, mergeFields(x, y))
		}
		if slices.Contains(f.children, nil) || a.element.LogicalType != b.element.LogicalType {
			return false
		}
		if f.form == pqfile.FormObject {
			f.sortChildren()
		}
		return true
	}
	if a.valueType == b.valueType && a.element.Type == b.element.Type && a.valueBytes() == b.valueBytes() {
		if b.element.LogicalType > a.element.LogicalType { // Prefer a logical type to a converted type alone.
			f.setElement(b.element)
		}
		return true
	}
	t, ok := widerType(a.valueType, b.valueType)
	if ok {
		f.setElement(widenedElement(t))
	}
	return ok
}

// widerType returns the type for the values of two primitive types that differ, at least in how they are stored.
func widerType(a, b valueType) (_ valueType, ok bool) {
	x, xIsInteger := integerRanges[a.kind]
	y, yIsInteger := integerRanges[b.kind]
	if xIsInteger && yIsInteger {
		wider := integerRange{max(x.bits, y.bits), x.isSigned || y.isSigned}
		if wider.isSigned && (x == integerRange{wider.bits, false} || y == integerRange{wider.bits, false}) {
			wider.bits *= 2
		}
		for kind, r := range integerRanges {
			if r == wider {
				return valueType{kind: kind}, true
			}
		}
	}
	xDigits, xIsExact := a.wholeDigits()
	yDigits, yIsExact := b.wholeDigits()
	switch xBits, yBits := floatBits[a.kind], floatBits[b.kind]; {
	case xIsExact && yIsExact:
		scale := max(a.scale, b.scale)
		precision := max(xDigits, yDigits) + scale
		return valueType{kind: coltype.KindDecimal, precision: precision, scale: scale}, precision > 0 && precision <= coltype.MaxDecimalPrecision
	case xBits > 0 && yBits > 0 && max(xBits, yBits) == 32:
		return valueType{kind: coltype.KindReal}, true
	case (xBits > 0 || xIsExact) && (yBits > 0 || yIsExact):
		return valueType{kind: coltype.KindDouble}, true
	}
	a, b = a.withoutInt96(), b.withoutInt96()
	if b.tick() < a.tick() {
		a, b = b, a
	}
	return a, a.kind == b.kind && a.isTime()
}

// withoutInt96 returns the type as which pyarrow reads t.
func (t valueType) withoutInt96() valueType {
	if t.kind == coltype.KindInt96 {
		return valueType{kind: coltype.KindTimestamp, secondDigits: 9}
	}
	return t
}

func (t valueType) isTime() bool {
	return slices.Contains([]coltype.Kind{coltype.KindTime, coltype.KindTimeTZ, coltype.KindTimestamp, coltype.KindTimestampTZ}, t.kind)
}

func (t valueType) tick() time.Duration { return t.fieldSchema().Tick() }

// wholeDigits returns how many digits an integer or a decimal may have before the point. isExact is false for other types.
func (t valueType) wholeDigits() (_ int, isExact bool) {
	if _, isInteger := integerRanges[t.kind]; isInteger {
		return integerDigits, true
	}
	return t.precision - t.scale, t.kind == coltype.KindDecimal
}

// widenedElement returns the element for a result of widerType. A decimal gets as few bytes as pyarrow gives it.
func widenedElement(t valueType) tableElement {
	e := encodeElement(t.fieldSchema().SchemaElement())
	if t.kind == coltype.KindDecimal {
		e.Type, e.TypeLength = thrift.New(format.FixedLenByteArray), thrift.New(int32(powerOfTen(t.precision).BitLen()/8+1))
	}
	return e
}

func powerOfTen(exponent int) *big.Int {
	return new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(exponent)), nil)
}

// A valueConverter appends a value in a wider type, as a ValueBuffer holds it. ok is false if the value would change.
type valueConverter func(dst, value []byte) (_ []byte, ok bool)

// converterFor returns the converter between two primitive fields, or nil if they store values alike. to must be the result
// of merging from with other fields, or a field that from stands for.
func converterFor(from, to *tableField) valueConverter {
	source, target := from.valueType, to.valueType
	hasSameUnit := source.scale == target.scale && source.secondDigits == target.secondDigits
	if from.element.Type == to.element.Type && from.valueBytes() == to.valueBytes() && hasSameUnit {
		return nil
	}
	if target.kind == coltype.KindInt96 {
		return func(dst, value []byte) ([]byte, bool) {
			return coltype.AppendTicksAsInt96(dst, coltype.DecodeInt(value), source.tick()), true
		}
	}
	if source.isTime() {
		factor := int64(source.tick() / target.tick())
		return func(dst, value []byte) ([]byte, bool) {
			n := coltype.DecodeInt(value)
			return binary.LittleEndian.AppendUint64(dst, uint64(n*factor)), n*factor/factor == n
		}
	}
	scaleFactor, denominator := powerOfTen(max(target.scale-source.scale, 0)), powerOfTen(source.scale)
	return func(dst, value []byte) ([]byte, bool) {
		switch {
		case source.kind == coltype.KindInt96:
			return coltype.AppendInt96AsNanos(dst, value)
		case floatBits[source.kind] > 0:
			return appendFloatBits(dst, decodeFloat(value), target.kind), true
		case target.kind == coltype.KindDouble:
			f, isExact := exactDouble(from.decodeUnscaled(value), denominator)
			return appendFloatBits(dst, f, coltype.KindDouble), isExact
		case target.kind == coltype.KindDecimal:
			n := from.decodeUnscaled(value)
			return coltype.AppendTwosComplement(dst, n.Mul(n, scaleFactor), to.valueBytes())
		}
		return binary.LittleEndian.AppendUint64(dst, uint64(from.decodeUnscaled(value).Int64())), true // from 32 bits to 64
	}
}

// decodeUnscaled returns an integer, or the digits of a decimal.
func (f *tableField) decodeUnscaled(value []byte) *big.Int {
	if t := f.element.Type.V; t != format.Int32 && t != format.Int64 {
		return coltype.DecodeTwosComplement(value)
	}
	if r, isInteger := integerRanges[f.valueType.kind]; isInteger && !r.isSigned {
		return new(big.Int).SetUint64(uint64(coltype.DecodeInt(value)) & (1<<(8*len(value)) - 1))
	}
	return big.NewInt(coltype.DecodeInt(value))
}

func exactDouble(numerator, denominator *big.Int) (_ float64, isExact bool) {
	const significandBits = 53
	if denominator.BitLen() == 1 && numerator.BitLen() <= significandBits { // The usual case needs no allocation.
		return float64(numerator.Int64()), true
	}
	return new(big.Rat).SetFrac(numerator, denominator).Float64()
}

// decodeFloat decodes a float of two or four bytes.
func decodeFloat(value []byte) float64 {
	if len(value) == 2 {
		return docbuffer.DecodeFloat16(value)
	}
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(value)))
}

func appendFloatBits(dst []byte, f float64, kind coltype.Kind) []byte {
	if kind == coltype.KindReal {
		return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(f)))
	}
	return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f))
}
