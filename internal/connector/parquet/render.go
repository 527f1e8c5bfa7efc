package parquet

// This file is pure: how values are written in JSON. The forms are those of DuckDB.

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
)

// scaleMax is the most digits after the point of a decimal that is read.
const scaleMax = 1000

// A renderer appends a value of a column as JSON.
type renderer func(dst, value []byte) []byte

func converted(e *format.SchemaElement, types ...deprecated.ConvertedType) bool {
	return e.ConvertedType.Valid && slices.Contains(types, e.ConvertedType.V)
}

// logicalType returns what the values of a leaf mean, also if it says that in the older way.
func logicalType(e *format.SchemaElement) format.LogicalTypeValue {
	unit := format.TimeUnit{Value: new(format.MicroSeconds)}
	if converted(e, deprecated.TimeMillis, deprecated.TimestampMillis) {
		unit.Value = new(format.MilliSeconds)
	}
	switch {
	case e.LogicalType.Value != nil:
		return e.LogicalType.Value
	case converted(e, deprecated.UTF8, deprecated.Enum):
		return new(format.StringType)
	case converted(e, deprecated.Json):
		return new(format.JsonType)
	case converted(e, deprecated.Decimal):
		return &format.DecimalType{Scale: e.Scale.V, Precision: e.Precision.V}
	case converted(e, deprecated.Date):
		return new(format.DateType)
	case converted(e, deprecated.TimeMillis, deprecated.TimeMicros):
		return &format.TimeType{Unit: unit}
	case converted(e, deprecated.TimestampMillis, deprecated.TimestampMicros):
		return &format.TimestampType{Unit: unit}
	case converted(e, deprecated.Uint8, deprecated.Uint16, deprecated.Uint32, deprecated.Uint64):
		return new(format.IntType)
	}
	return nil
}

// rendererOf returns the renderer of a leaf, or nil if it is not valid, and the bytes of each value, or 0 if they differ.
func rendererOf(e *format.SchemaElement) (_ renderer, width int) {
	if t, ok := logicalType(e).(*format.DecimalType); ok && (t.Scale < 0 || t.Scale > scaleMax) {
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
		return func(dst, v []byte) []byte { return appendFloat(dst, float64(math.Float32frombits(uint32(intOf(v))))) }, 4
	case format.Double:
		return func(dst, v []byte) []byte { return appendFloat(dst, math.Float64frombits(uint64(intOf(v)))) }, 8
	case format.ByteArray:
		return bytesRenderer(e, 0), 0
	case format.FixedLenByteArray:
		if width = int(e.TypeLength.V); width > 0 {
			return bytesRenderer(e, width), width
		}
	}
	return nil, 0
}

// intOf reads a signed number of four or eight bytes.
func intOf(v []byte) int64 {
	if len(v) == 4 {
		return int64(int32(binary.LittleEndian.Uint32(v)))
	}
	return int64(binary.LittleEndian.Uint64(v))
}

func intRenderer(e *format.SchemaElement) renderer {
	switch t := logicalType(e).(type) {
	case *format.DecimalType:
		return func(dst, v []byte) []byte {
			return placePoint(strconv.AppendInt(dst, intOf(v), 10), len(dst), t)
		}
	case *format.DateType:
		return appendDate
	case *format.TimeType:
		return timeRenderer(t.Unit, t.IsAdjustedToUTC, func(dst []byte, n int64, unit time.Duration) []byte {
			return appendClock(dst, time.Duration(n)*unit)
		})
	case *format.TimestampType:
		return timeRenderer(t.Unit, t.IsAdjustedToUTC, func(dst []byte, n int64, unit time.Duration) []byte {
			perSecond := int64(time.Second / unit)
			return appendTimestamp(dst, time.Unix(n/perSecond, n%perSecond*int64(unit)))
		})
	case *format.IntType:
		if !t.IsSigned {
			return func(dst, v []byte) []byte { return strconv.AppendUint(dst, uint64(intOf(v))&(1<<(8*len(v))-1), 10) }
		}
	}
	return func(dst, v []byte) []byte { return strconv.AppendInt(dst, intOf(v), 10) }
}

func bytesRenderer(e *format.SchemaElement, width int) renderer {
	switch t := logicalType(e).(type) {
	case *format.StringType, *format.EnumType:
		return appendString
	case *format.JsonType:
		return appendJSON
	case *format.DecimalType:
		return func(dst, v []byte) []byte { return placePoint(appendBigInt(dst, v), len(dst), t) }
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
	if width == 12 && converted(e, deprecated.Interval) {
		return appendInterval
	}
	return appendBlob
}

// appendString replaces bytes that are not UTF-8 by U+FFFD.
func appendString(dst, v []byte) []byte {
	return append(jsonl.AppendEscaped(append(dst, '"'), v), '"')
}

// appendJSON makes a string of a value that only claims to be JSON.
func appendJSON(dst, v []byte) []byte {
	out := bytes.NewBuffer(dst)
	if json.Compact(out, jsonl.FixUnicode(v)) != nil {
		return appendString(dst, v)
	}
	return out.Bytes()
}

func appendBlob(dst, v []byte) []byte {
	const hex = "0123456789ABCDEF"
	dst = append(dst, '"')
	for _, b := range v {
		if b < ' ' || b > '~' || b == '"' || b == '\'' || b == '\\' {
			dst = append(dst, '\\', '\\', 'x', hex[b>>4], hex[b&15])
		} else {
			dst = append(dst, b)
		}
	}
	return append(dst, '"')
}

// appendFloat makes strings of the values that JSON lacks. A whole number keeps a point, so that a sink learns the same type.
func appendFloat(dst []byte, f float64) []byte {
	switch size := math.Abs(f); {
	case math.IsNaN(f):
		return append(dst, `"NaN"`...)
	case math.IsInf(f, 1):
		return append(dst, `"Infinity"`...)
	case math.IsInf(f, -1):
		return append(dst, `"-Infinity"`...)
	case size >= 1e21 || size < 1e-6 && size > 0:
		digits, exponent, _ := strings.Cut(strconv.FormatFloat(f, 'e', -1, 64), "e")
		power, _ := strconv.Atoi(exponent)
		return fmt.Appendf(dst, "%se%d", digits, power)
	case f == math.Trunc(f):
		return append(strconv.AppendFloat(dst, f, 'f', -1, 64), ".0"...)
	}
	return strconv.AppendFloat(dst, f, 'f', -1, 64)
}

// appendFloat16 reads a sign, five bits of exponent and ten of fraction.
func appendFloat16(dst, v []byte) []byte {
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
	return appendFloat(dst, math.Copysign(f, float64(int16(half))))
}

// appendBigInt reads a big-endian number in two's complement.
func appendBigInt(dst, v []byte) []byte {
	n := new(big.Int).SetBytes(v)
	if len(v) > 0 && v[0] >= 0x80 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(v))))
	}
	return n.Append(dst, 10)
}

// placePoint moves the last digits of the integer at dst[start:] behind a point. A type that a double holds is written like one,
// without more zeros at the end.
func placePoint(dst []byte, start int, t *format.DecimalType) []byte {
	digits := int(t.Scale)
	if digits == 0 {
		return dst
	}
	if dst[start] == '-' {
		start++
	}
	for len(dst)-start <= digits {
		dst = slices.Insert(dst, start, '0')
	}
	point := len(dst) - digits
	dst = slices.Insert(dst, point, '.')
	if t.Precision > precisionOfDouble {
		return dst
	}
	return dst[:max(point+2, len(bytes.TrimRight(dst, "0")))]
}
