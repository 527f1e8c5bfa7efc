package coltype

// This file renders the primitive values of a Parquet file as JSON, in the same format as DuckDB. It does no I/O.

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
	"weir/internal/record/docbuffer"
)

// maxDecimalScale is the most digits after the point that a decimal may have in a file that is read.
const maxDecimalScale = 1000

// A Renderer appends one binary value of a column to dst as JSON.
type Renderer func(dst, value []byte) []byte

// HasConvertedType reports whether the schema element e has one of the given converted types, which are Parquet's legacy
// type annotations.
func HasConvertedType(e *format.SchemaElement, types ...deprecated.ConvertedType) bool {
	return e.ConvertedType.Valid && slices.Contains(types, e.ConvertedType.V)
}

// LogicalType returns the logical type of a column of primitive values, translating a legacy converted type if that is
// all it has. It returns nil if there is neither.
func LogicalType(e *format.SchemaElement) format.LogicalTypeValue {
	unit := format.TimeUnit{Value: new(format.MicroSeconds)}
	if HasConvertedType(e, deprecated.TimeMillis, deprecated.TimestampMillis) {
		unit.Value = new(format.MilliSeconds)
	}
	switch {
	case e.LogicalType.Value != nil:
		return e.LogicalType.Value
	case HasConvertedType(e, deprecated.UTF8, deprecated.Enum):
		return new(format.StringType)
	case HasConvertedType(e, deprecated.Json):
		return new(format.JsonType)
	case HasConvertedType(e, deprecated.Decimal):
		return &format.DecimalType{Scale: e.Scale.V, Precision: e.Precision.V}
	case HasConvertedType(e, deprecated.Date):
		return new(format.DateType)
	case HasConvertedType(e, deprecated.TimeMillis, deprecated.TimeMicros):
		return &format.TimeType{Unit: unit}
	case HasConvertedType(e, deprecated.TimestampMillis, deprecated.TimestampMicros):
		return &format.TimestampType{Unit: unit}
	}
	for _, t := range integerTypes {
		if HasConvertedType(e, t.legacy) {
			return &t.IntType
		}
	}
	return nil
}

// RendererOf returns the renderer for a column of primitive values, or nil if the column's type is invalid. width is the
// size of each value in bytes, or 0 if it varies.
func RendererOf(e *format.SchemaElement) (_ Renderer, width int) {
	if t, ok := LogicalType(e).(*format.DecimalType); ok && (t.Scale < 0 || t.Scale > maxDecimalScale) {
		return nil, 0
	}
	switch e.Type.V {
	case format.Boolean:
		return func(dst, v []byte) []byte { return strconv.AppendBool(dst, v[0] != 0) }, 1
	case format.Int32:
		return intRenderer(e), 4
	case format.Int64:
		return intRenderer(e), 8
	case format.Int96:
		return appendInt96, 12
	case format.Float:
		return func(dst, v []byte) []byte {
			return appendFloat(dst, float64(math.Float32frombits(uint32(DecodeInt(v)))))
		}, 4
	case format.Double:
		return func(dst, v []byte) []byte { return appendFloat(dst, math.Float64frombits(uint64(DecodeInt(v)))) }, 8
	case format.ByteArray:
		return bytesRenderer(e, 0), 0
	case format.FixedLenByteArray:
		if width = int(e.TypeLength.V); width > 0 {
			return bytesRenderer(e, width), width
		}
	}
	return nil, 0
}

// DecodeInt decodes a signed little-endian integer of four or eight bytes.
func DecodeInt(v []byte) int64 {
	if len(v) == 4 {
		return int64(int32(binary.LittleEndian.Uint32(v)))
	}
	return int64(binary.LittleEndian.Uint64(v))
}

func intRenderer(e *format.SchemaElement) Renderer {
	switch t := LogicalType(e).(type) {
	case *format.DecimalType:
		return func(dst, v []byte) []byte {
			return insertDecimalPoint(strconv.AppendInt(dst, DecodeInt(v), 10), len(dst), t)
		}
	case *format.DateType:
		return appendDate
	case *format.TimeType:
		return timeRenderer(t.Unit, t.IsAdjustedToUTC, func(dst []byte, n int64, unit time.Duration) []byte {
			return appendTimeOfDay(dst, time.Duration(n)*unit)
		})
	case *format.TimestampType:
		return timeRenderer(t.Unit, t.IsAdjustedToUTC, func(dst []byte, n int64, unit time.Duration) []byte {
			perSecond := int64(time.Second / unit)
			return appendTimestamp(dst, time.Unix(n/perSecond, n%perSecond*int64(unit)))
		})
	case *format.IntType:
		if !t.IsSigned {
			// DecodeInt extends the sign, so mask its result back to the width of the value.
			return func(dst, v []byte) []byte { return strconv.AppendUint(dst, uint64(DecodeInt(v))&(1<<(8*len(v))-1), 10) }
		}
	}
	return func(dst, v []byte) []byte { return strconv.AppendInt(dst, DecodeInt(v), 10) }
}

func bytesRenderer(e *format.SchemaElement, width int) Renderer {
	switch t := LogicalType(e).(type) {
	case *format.StringType, *format.EnumType:
		return AppendString
	case *format.JsonType:
		return appendCompactJSON
	case *format.DecimalType:
		return func(dst, v []byte) []byte {
			return insertDecimalPoint(DecodeTwosComplement(v).Append(dst, 10), len(dst), t)
		}
	case *format.UUIDType:
		if width == 16 {
			return func(dst, v []byte) []byte {
				return fmt.Appendf(dst, `"%x-%x-%x-%x-%x"`, v[:4], v[4:6], v[6:8], v[8:10], v[10:])
			}
		}
	case *format.Float16Type:
		if width == 2 {
			return appendFloat16
		}
	}
	if width == 12 && HasConvertedType(e, deprecated.Interval) {
		return appendInterval
	}
	return docbuffer.AppendSpelledBytes
}

// AppendString appends v as a JSON string, replacing invalid UTF-8 with U+FFFD.
func AppendString(dst, v []byte) []byte {
	return rawjson.Sanitized.AppendQuoted(dst, v)
}

// appendCompactJSON appends a value of a JSON column without white space. If the value is not valid JSON after all, it
// is appended as a string.
func appendCompactJSON(dst, v []byte) []byte {
	out := bytes.NewBuffer(dst)
	if json.Compact(out, jsonl.FixUnicode(v)) != nil {
		return AppendString(dst, v)
	}
	return out.Bytes()
}

// appendFloat appends f as a JSON number, or as a string for NaN and the infinities, which JSON lacks. An integral
// value keeps a ".0", so that a sink that infers column types from JSON still takes it for a float.
func appendFloat(dst []byte, f float64) []byte {
	switch magnitude := math.Abs(f); {
	case math.IsNaN(f):
		return append(dst, `"NaN"`...)
	case math.IsInf(f, 1):
		return append(dst, `"Infinity"`...)
	case math.IsInf(f, -1):
		return append(dst, `"-Infinity"`...)
	case magnitude >= 1e21 || magnitude < 1e-6 && magnitude > 0:
		digits, exponent, _ := strings.Cut(strconv.FormatFloat(f, 'e', -1, 64), "e")
		power, _ := strconv.Atoi(exponent)
		return fmt.Appendf(dst, "%se%d", digits, power)
	case f == math.Trunc(f):
		return append(strconv.AppendFloat(dst, f, 'f', -1, 64), ".0"...)
	}
	return strconv.AppendFloat(dst, f, 'f', -1, 64)
}

func appendFloat16(dst, v []byte) []byte { return appendFloat(dst, docbuffer.DecodeFloat16(v)) }

// DecodeTwosComplement decodes a big-endian two's complement integer.
func DecodeTwosComplement(v []byte) *big.Int {
	n := new(big.Int).SetBytes(v)
	if len(v) > 0 && v[0] >= 0x80 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(v))))
	}
	return n
}

// insertDecimalPoint turns the integer at dst[start:] into a decimal with t.Scale digits after the point. If t has few
// enough digits to fit into a float64, the value is written like a float: trailing zeros are dropped, but at least one
// digit follows the point.
func insertDecimalPoint(dst []byte, start int, t *format.DecimalType) []byte {
	fractionDigits := int(t.Scale)
	if fractionDigits == 0 {
		return dst
	}
	if dst[start] == '-' {
		start++
	}
	for len(dst)-start <= fractionDigits {
		dst = slices.Insert(dst, start, '0')
	}
	point := len(dst) - fractionDigits
	dst = slices.Insert(dst, point, '.')
	if t.Precision > DoublePrecision { // the 15 decimal digits that a double always preserves
		return dst
	}
	return dst[:max(point+2, len(bytes.TrimRight(dst, "0")))]
}
