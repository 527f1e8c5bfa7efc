package coltype

// This file translates between weir's column types and the schema elements of a Parquet footer. It does no I/O.

import (
	"slices"
	"time"

	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"
)

// An integerType is an integer that needs an annotation, because its physical type has another range.
type integerType struct {
	kind Kind
	format.IntType
	legacy deprecated.ConvertedType
}

var integerTypes = []integerType{
	{KindTinyint, format.IntType{BitWidth: 8, IsSigned: true}, deprecated.Int8},
	{KindSmallint, format.IntType{BitWidth: 16, IsSigned: true}, deprecated.Int16},
	{KindUTinyint, format.IntType{BitWidth: 8}, deprecated.Uint8},
	{KindUSmallint, format.IntType{BitWidth: 16}, deprecated.Uint16},
	{KindUInteger, format.IntType{BitWidth: 32}, deprecated.Uint32},
	{KindUBigint, format.IntType{BitWidth: 64}, deprecated.Uint64},
}

// integerTypeOf returns the entry of integerTypes for a kind, which must have one.
func integerTypeOf(kind Kind) *integerType {
	return &integerTypes[slices.IndexFunc(integerTypes, func(t integerType) bool { return t.kind == kind })]
}

// KindByPhysicalType has the kind of a column that has no annotation.
var KindByPhysicalType = map[format.Type]Kind{
	format.Boolean: KindBoolean, format.Int32: KindInteger, format.Int64: KindBigint, format.Int96: KindInt96,
	format.Float: KindReal, format.Double: KindDouble, format.ByteArray: KindBlob, format.FixedLenByteArray: KindBlob,
}

// FromElement returns the type that holds the values of a column. It is the inverse of SchemaElement.
func FromElement(e *format.SchemaElement) Field {
	switch t := LogicalType(e).(type) {
	case *format.IntType:
		if i := slices.IndexFunc(integerTypes, func(known integerType) bool { return known.IntType == *t }); i >= 0 {
			return Field{Kind: integerTypes[i].kind}
		}
	case *format.StringType:
		return Field{Kind: KindText}
	case *format.EnumType:
		return Field{Kind: KindEnum}
	case *format.JsonType:
		return Field{Kind: KindJSON}
	case *format.UUIDType:
		return Field{Kind: KindUUID}
	case *format.Float16Type:
		return Field{Kind: KindFloat16}
	case *format.NullType:
		return Field{Kind: KindNull}
	case *format.DateType:
		return Field{Kind: KindDate}
	case *format.DecimalType:
		return Field{Kind: KindDecimal, Precision: int(t.Precision), Scale: int(t.Scale)}
	case *format.TimeType:
		return timeSchema(KindTime, KindTimeTZ, t.IsAdjustedToUTC, t.Unit)
	case *format.TimestampType:
		return timeSchema(KindTimestamp, KindTimestampTZ, t.IsAdjustedToUTC, t.Unit)
	}
	switch {
	case HasConvertedType(e, deprecated.Interval):
		return Field{Kind: KindInterval}
	case e.Type.V == format.FixedLenByteArray:
		return Field{Kind: KindBlob, Width: int(e.TypeLength.V)}
	}
	return Field{Kind: KindByPhysicalType[e.Type.V]}
}

func timeSchema(localKind, utcKind Kind, isUTC bool, unit format.TimeUnit) Field {
	s := Field{Kind: localKind}
	if isUTC {
		s.Kind = utcKind
	}
	switch unit.Value.(type) {
	case *format.MilliSeconds:
		s.SecondDigits = 3
	case *format.NanoSeconds:
		s.SecondDigits = 9
	}
	return s
}

// Tick returns the unit in which a column counts time.
func (s *Field) Tick() time.Duration {
	switch s.SecondDigits {
	case 3:
		return time.Millisecond
	case 9:
		return time.Nanosecond
	}
	return time.Microsecond
}

// elementBuilder sets the optional fields of a schema element.
type elementBuilder struct{ format.SchemaElement }

func (e *elementBuilder) store(t format.Type) *elementBuilder {
	e.Type = thrift.New(t)
	return e
}

func (e *elementBuilder) storeFixed(width int) *elementBuilder {
	e.TypeLength = thrift.New(int32(width))
	return e.store(format.FixedLenByteArray)
}

// annotate sets the logical type, and the legacy converted type if there is one.
func (e *elementBuilder) annotate(logical format.LogicalTypeValue, legacy ...deprecated.ConvertedType) {
	e.LogicalType.Value = logical
	if len(legacy) > 0 {
		e.ConvertedType = thrift.New(legacy[0])
	}
}

// SchemaElement returns the field's entry in a Parquet schema. Its Type stays unset for a struct, a list, a map, an unknown
// kind, and a decimal without a precision.
func (s *Field) SchemaElement() format.SchemaElement {
	e := elementBuilder{format.SchemaElement{RepetitionType: thrift.New(format.Optional)}}
	switch s.Kind {
	case KindStruct:
		e.NumChildren = thrift.New(int32(len(s.Fields)))
	case KindList:
		e.NumChildren = thrift.New[int32](1)
		e.annotate(new(format.ListType), deprecated.List)
	case KindMap:
		e.NumChildren = thrift.New[int32](1)
		e.annotate(new(format.MapType), deprecated.Map)
	case KindBoolean:
		e.store(format.Boolean)
	case KindInteger:
		e.store(format.Int32)
	case KindBigint:
		e.store(format.Int64)
	case KindTinyint, KindSmallint, KindUTinyint, KindUSmallint, KindUInteger:
		e.store(format.Int32).annotate(&integerTypeOf(s.Kind).IntType, integerTypeOf(s.Kind).legacy)
	case KindUBigint:
		e.store(format.Int64).annotate(&integerTypeOf(s.Kind).IntType, deprecated.Uint64)
	case KindFloat16:
		e.storeFixed(2).annotate(new(format.Float16Type))
	case KindReal:
		e.store(format.Float)
	case KindDouble:
		e.store(format.Double)
	case KindText:
		e.store(format.ByteArray).annotate(new(format.StringType), deprecated.UTF8)
	case KindEnum:
		e.store(format.ByteArray).annotate(new(format.EnumType), deprecated.Enum)
	case KindJSON:
		e.store(format.ByteArray).annotate(new(format.JsonType), deprecated.Json)
	case KindBlob, KindBytea:
		if e.store(format.ByteArray); s.Width > 0 {
			e.storeFixed(s.Width)
		}
	case KindUUID:
		e.storeFixed(16).annotate(new(format.UUIDType))
	case KindNull:
		e.store(format.Int32).annotate(new(format.NullType))
	case KindDate:
		e.store(format.Int32).annotate(new(format.DateType), deprecated.Date)
	case KindInt96:
		e.store(format.Int96)
	case KindInterval:
		e.storeFixed(12).annotate(nil, deprecated.Interval)
	case KindTime, KindTimeTZ, KindTimestamp, KindTimestampTZ:
		e.describeTime(s)
	case KindDecimal:
		if s.Precision > int64Precision {
			e.storeFixed(WideDecimalBytes(s.Precision))
		} else if s.Precision > 0 {
			e.store(format.Int64)
		}
		e.Precision = thrift.New(int32(s.Precision))
		e.Scale = thrift.New(int32(s.Scale))
		e.annotate(&format.DecimalType{Precision: e.Precision.V, Scale: e.Scale.V}, deprecated.Decimal)
	}
	return e.SchemaElement
}

// describeTime makes e the element of a time of day or a timestamp.
func (e *elementBuilder) describeTime(s *Field) {
	var unit format.TimeUnit
	var legacyTime, legacyTimestamp []deprecated.ConvertedType // Nanoseconds have no converted type.
	timeStorage := format.Int64
	switch s.Tick() {
	case time.Millisecond:
		unit.Value, timeStorage = new(format.MilliSeconds), format.Int32
		legacyTime, legacyTimestamp = append(legacyTime, deprecated.TimeMillis), append(legacyTimestamp, deprecated.TimestampMillis)
	case time.Microsecond:
		unit.Value = new(format.MicroSeconds)
		legacyTime, legacyTimestamp = append(legacyTime, deprecated.TimeMicros), append(legacyTimestamp, deprecated.TimestampMicros)
	default:
		unit.Value = new(format.NanoSeconds)
	}
	if s.Kind == KindTime || s.Kind == KindTimeTZ {
		e.store(timeStorage).annotate(&format.TimeType{IsAdjustedToUTC: s.Kind == KindTimeTZ, Unit: unit}, legacyTime...)
	} else {
		e.store(format.Int64).annotate(&format.TimestampType{IsAdjustedToUTC: s.Kind == KindTimestampTZ, Unit: unit}, legacyTimestamp...)
	}
}
