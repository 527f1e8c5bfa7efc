package parquet

// This file tells a tap which values of a file have types that their JSON lacks.

import (
	"bytes"
	"math/big"
	"regexp"
	"strconv"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/record/docbuffer"
	"weir/internal/record/rowtype"
)

// RowType returns the type of the Reader's lines. It is nil if they have no typed values, or if the file cannot be read.
func (r *Reader) RowType() *rowtype.Row {
	if r.ensureOpen(); r.fullRoot == nil || r.splitter != nil {
		return nil
	}
	if !r.hasRowType {
		traits, columns := pqslice.TraitsOfColumns(&r.footer, r.fullRoot), make(map[string]*rowtype.Type)
		for _, n := range r.fullRoot.Children {
			f := pqfile.TypeOf(n)
			f.SetTraits(coltype.ChildPath("", n.Name), traits)
			columns[n.Name] = valueTypeOf(f)
		}
		r.rowType, r.hasRowType = rowtype.NewRow(docbuffer.AsParquet, columns), true
	}
	return r.rowType
}

// zoneName matches the names and offsets of Arrow's time zones, which the detail of a typed value can hold.
var zoneName = regexp.MustCompile(`^[\w/:+-]{1,100}$`)

func valueTypeOf(f *coltype.Field) *rowtype.Type {
	switch f.Kind {
	case coltype.KindStruct:
		fields := make(map[string]*rowtype.Type)
		for _, field := range f.Fields {
			fields[field.Name] = valueTypeOf(field)
		}
		return rowtype.Struct(fields)
	case coltype.KindList:
		return valueTypeOf(f.Fields[0])
	case coltype.KindMap:
		return rowtype.Map(keyTypeOf(f.Fields[0]), valueTypeOf(f.Fields[1]))
	case coltype.KindTimestampTZ:
		return &rowtype.Type{Value: docbuffer.Timestamp, Detail: zoneName.FindString(f.Arrow.TimeZone)}
	case coltype.KindTimestamp, coltype.KindInt96:
		return &rowtype.Type{Value: docbuffer.Timestamp}
	case coltype.KindDate:
		return &rowtype.Type{Value: docbuffer.Date}
	case coltype.KindTime, coltype.KindTimeTZ:
		return &rowtype.Type{Value: docbuffer.Time}
	case coltype.KindDecimal:
		return &rowtype.Type{Value: docbuffer.Decimal, Detail: strconv.Itoa(f.Scale)}
	case coltype.KindUUID:
		return &rowtype.Type{Value: docbuffer.UUID}
	case coltype.KindBlob:
		return &rowtype.Type{Value: docbuffer.SpelledBytes}
	case coltype.KindDouble, coltype.KindReal, coltype.KindFloat16:
		return &rowtype.Type{Value: docbuffer.Float}
	case coltype.KindInterval:
		return &rowtype.Type{Value: docbuffer.Duration, DetailOf: rowtype.IntervalDetail}
	}
	if f.Arrow.DurationTick == 0 {
		return nil
	}
	return &rowtype.Type{Value: docbuffer.Duration, DetailOf: func(json []byte) string {
		ticks, isInteger := new(big.Int).SetString(string(bytes.Trim(json, `"`)), 10)
		if !isInteger {
			return ""
		}
		return rowtype.DurationDetail(ticks.Mul(ticks, big.NewInt(int64(f.Arrow.DurationTick))))
	}}
}

// keyTypeOf is valueTypeOf for the keys of a map, which JSON spells as names. A key that is not a scalar stays text.
func keyTypeOf(f *coltype.Field) *rowtype.Type {
	switch {
	case len(f.Fields) > 0:
		return nil
	case f.Kind == coltype.KindBoolean, f.IsInteger() && f.Arrow.DurationTick == 0:
		return &rowtype.Type{Value: docbuffer.Literal}
	}
	return valueTypeOf(f)
}
