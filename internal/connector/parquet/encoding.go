package parquet

import (
	"encoding/json"
	"errors"
	"slices"

	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/connector"
)

// encoding has the columns of a sink. Once they are known, it does not change.
type encoding struct {
	declared bool   // The user has chosen the columns: other fields are left out, and strings are converted.
	root     *shape // nil: the columns are not known
	stored   []byte
	schema   []format.SchemaElement
	leaves   []leaf
}

// leaf is a column that is written.
type leaf struct {
	levels // the highest
	typ    format.Type
	path   []string
}

// NewEncoding returns the encoding for columns whose types have passed CheckType. Without columns it learns them.
func NewEncoding(columns []connector.Column) connector.FileEncoding {
	e := &encoding{declared: len(columns) > 0}
	root := &shape{Kind: kindStruct}
	for _, c := range columns {
		s, err := parseType(c.Type, 0)
		if err != nil {
			s = &shape{Kind: kindJSON} // It holds any value.
		}
		root.add(c.Name, s)
	}
	e.use(root)
	return e
}

func (e *encoding) Schema() []byte { return e.stored }

func (e *encoding) InferSchema(lines [][]byte) {
	root := new(shape)
	for _, line := range lines {
		if line = jsonl.Trim(line); json.Valid(line) && line[0] == '{' {
			root.learn(jsonl.FixUnicode(line), 0)
		}
	}
	for _, f := range root.Fields {
		f.settle()
	}
	e.use(root)
}

func (e *encoding) RestoreSchema(schema []byte) error {
	root := new(shape)
	if json.Unmarshal(schema, root) != nil || root.Kind != kindStruct || !root.valid(0) {
		return errors.New("the stored columns are not those of a Parquet sink")
	}
	e.use(root)
	return nil
}

func (e *encoding) NewRowBuffer() connector.RowBuffer { return &rows{encoding: e} }

// use makes the fields of root the columns, if it has any.
func (e *encoding) use(root *shape) {
	if len(root.Fields) == 0 {
		return
	}
	e.root = root
	e.stored, _ = json.Marshal(root) // It has only strings and lists.
	e.place(root, []string{"schema"}, levels{})
	e.schema[0].RepetitionType = thrift.New(format.Required)
}

// place adds a shape and all below it to the schema.
func (e *encoding) place(s *shape, path []string, at levels) {
	element := s.element()
	element.Name = path[len(path)-1]
	s.key = string(appendString(nil, []byte(s.Name))) + ":"
	s.id = len(e.schema)
	s.levels = at
	s.first = len(e.leaves)
	e.schema = append(e.schema, element)
	switch s.Kind {
	case kindStruct:
		s.byName = make(map[string]int)
		for i, f := range s.Fields {
			s.byName[f.Name] = i
			f.label = s.label + fieldpath.JQSelector(f.Name)
			e.place(f, append(path, f.Name), levels{at.def + 1, at.rep})
		}
	case kindList:
		e.schema = append(e.schema, format.SchemaElement{Name: "list", RepetitionType: thrift.New(format.Repeated), NumChildren: thrift.New[int32](1)})
		s.Fields[0].label = s.label + "[]"
		e.place(s.Fields[0], append(path, "list", "element"), levels{at.def + 2, at.rep + 1})
	default:
		e.leaves = append(e.leaves, leaf{at, element.Type.V, slices.Clone(path[1:])})
	}
	s.end = len(e.leaves)
}

// element describes the shape in a file's schema. Only that of a valid leaf has a Type.
func (s *shape) element() format.SchemaElement {
	e := format.SchemaElement{RepetitionType: thrift.New(format.Optional)}
	means := func(logical format.LogicalTypeValue, older deprecated.ConvertedType) {
		e.LogicalType.Value = logical
		e.ConvertedType = thrift.New(older)
	}
	switch s.Kind {
	case kindStruct:
		e.NumChildren = thrift.New(int32(len(s.Fields)))
	case kindList:
		e.NumChildren = thrift.New[int32](1)
		means(new(format.ListType), deprecated.List)
	case kindBoolean:
		e.Type = thrift.New(format.Boolean)
	case kindInteger:
		e.Type = thrift.New(format.Int32)
	case kindBigint:
		e.Type = thrift.New(format.Int64)
	case kindDouble:
		e.Type = thrift.New(format.Double)
	case kindText:
		e.Type = thrift.New(format.ByteArray)
		means(new(format.StringType), deprecated.UTF8)
	case kindJSON:
		e.Type = thrift.New(format.ByteArray)
		means(new(format.JsonType), deprecated.Json)
	case kindDate:
		e.Type = thrift.New(format.Int32)
		means(new(format.DateType), deprecated.Date)
	case kindTimestamp, kindTimestampTZ:
		e.Type = thrift.New(format.Int64)
		micros := format.TimeUnit{Value: new(format.MicroSeconds)}
		means(&format.TimestampType{IsAdjustedToUTC: s.Kind == kindTimestampTZ, Unit: micros}, deprecated.TimestampMicros)
	case kindDecimal:
		if s.Precision > precisionOfInt64 {
			e.Type = thrift.New(format.FixedLenByteArray)
			e.TypeLength = thrift.New[int32](16)
		} else if s.Precision > 0 {
			e.Type = thrift.New(format.Int64)
		}
		e.Precision = thrift.New(int32(s.Precision))
		e.Scale = thrift.New(int32(s.Scale))
		means(&format.DecimalType{Precision: e.Precision.V, Scale: e.Scale.V}, deprecated.Decimal)
	}
	return e
}
