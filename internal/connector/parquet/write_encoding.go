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

// fileEncoding implements connector.FileEncoding, through which a sink converts JSON lines to Parquet files. It holds the
// sink's columns, which the user declares or the sink infers from its first rows. Once the columns are known, it is
// immutable.
type fileEncoding struct {
	// columnsDeclared is set if the user listed the columns. Fields that are not listed are then dropped, and JSON strings
	// are converted to the type of their column.
	columnsDeclared bool
	root            *fieldSchema           // a struct whose fields are the columns; nil while they are not known
	schemaJSON      []byte                 // root as JSON, which the sink stores so that it uses the same columns after a restart
	schema          []format.SchemaElement // root as the schema of a Parquet footer
	leafColumns     []leafColumn
}

// leafColumn describes a column of primitive values in the files that are written.
type leafColumn struct {
	// levels holds the column's maximum definition level (how many fields on its path are optional or repeated) and
	// repetition level (how many lists enclose it).
	levels
	typ  format.Type
	path []string
}

// NewEncoding returns an encoding for the given columns. The caller must have validated their types with CheckType. If
// there are no columns, they are inferred later.
func NewEncoding(columns []connector.Column) connector.FileEncoding {
	e := &fileEncoding{columnsDeclared: len(columns) > 0}
	root := &fieldSchema{Kind: kindStruct}
	for _, c := range columns {
		s, err := parseType(c.Type, 0) // at nesting depth 0
		if err != nil {
			s = &fieldSchema{Kind: kindJSON} // JSON can hold any value.
		}
		root.addField(c.Name, s)
	}
	e.setSchema(root)
	return e
}

// Schema returns the columns in the form that RestoreSchema accepts, or nil while they are not known.
func (e *fileEncoding) Schema() []byte { return e.schemaJSON }

// InferSchema derives the columns from sample lines. Lines that are not JSON objects are ignored.
func (e *fileEncoding) InferSchema(lines [][]byte) {
	root := new(fieldSchema)
	for _, line := range lines {
		if line = jsonl.Trim(line); json.Valid(line) && line[0] == '{' {
			// Widen the inferred types so that they also fit this line. 0 is the nesting depth.
			root.observe(jsonl.FixUnicode(line), 0)
		}
	}
	for _, f := range root.Fields {
		f.finishInference()
	}
	e.setSchema(root)
}

// RestoreSchema adopts the columns that Schema returned before a restart.
func (e *fileEncoding) RestoreSchema(schema []byte) error {
	root := new(fieldSchema)
	if json.Unmarshal(schema, root) != nil || root.Kind != kindStruct || !root.isValid(0) { // 0 is the nesting depth.
		return errors.New("the stored columns are not those of a Parquet sink")
	}
	e.setSchema(root)
	return nil
}

func (e *fileEncoding) NewRowBuffer() connector.RowBuffer { return &rowBuffer{fileEncoding: e} }

// setSchema makes the fields of root the columns, unless root has none.
func (e *fileEncoding) setSchema(root *fieldSchema) {
	if len(root.Fields) == 0 {
		return
	}
	e.root = root
	e.schemaJSON, _ = json.Marshal(root) // Marshaling strings, numbers and lists cannot fail.
	e.addToSchema(root, []string{"schema"}, levels{})
	e.schema[0].RepetitionType = thrift.New(format.Required) // All fields are optional, except for the root.
}

// addToSchema appends a field and its descendants to e.schema and e.leafColumns, depth first. In each fieldSchema, it
// also fills in the values that depend on the field's position in the schema, such as the range of its leaf columns. lv
// holds the field's definition and repetition levels. A list gets Parquet's standard three-level structure.
func (e *fileEncoding) addToSchema(field *fieldSchema, path []string, lv levels) {
	element := field.schemaElement()
	element.Name = path[len(path)-1]
	field.jsonKey = string(appendString(nil, []byte(field.Name))) + ":"
	field.id = len(e.schema)
	field.levels = lv
	field.firstColumn = len(e.leafColumns)
	e.schema = append(e.schema, element)
	switch field.Kind {
	case kindStruct:
		field.indexByName = make(map[string]int)
		for i, f := range field.Fields {
			field.indexByName[f.Name] = i
			f.displayPath = field.displayPath + fieldpath.JQSelector(f.Name)
			e.addToSchema(f, append(path, f.Name), levels{lv.def + 1, lv.rep})
		}
	case kindList:
		e.schema = append(e.schema, format.SchemaElement{Name: "list", RepetitionType: thrift.New(format.Repeated), NumChildren: thrift.New[int32](1)})
		field.Fields[0].displayPath = field.displayPath + "[]"
		e.addToSchema(field.Fields[0], append(path, "list", "element"), levels{lv.def + 2, lv.rep + 1})
	default:
		e.leafColumns = append(e.leafColumns, leafColumn{lv, element.Type.V, slices.Clone(path[1:])})
	}
	field.endColumn = len(e.leafColumns)
}

// schemaElement returns the field's entry in a Parquet schema. Its Type stays unset for a struct, a list, an unknown kind,
// and a decimal without a precision.
func (field *fieldSchema) schemaElement() format.SchemaElement {
	e := format.SchemaElement{RepetitionType: thrift.New(format.Optional)}
	annotate := func(logical format.LogicalTypeValue, legacy deprecated.ConvertedType) {
		e.LogicalType.Value = logical
		e.ConvertedType = thrift.New(legacy)
	}
	switch field.Kind {
	case kindStruct:
		e.NumChildren = thrift.New(int32(len(field.Fields)))
	case kindList:
		e.NumChildren = thrift.New[int32](1)
		annotate(new(format.ListType), deprecated.List)
	case kindBoolean:
		e.Type = thrift.New(format.Boolean)
	case kindInteger:
		e.Type = thrift.New(format.Int32)
	case kindBigint:
		e.Type = thrift.New(format.Int64)
	case kindReal:
		e.Type = thrift.New(format.Float)
	case kindDouble:
		e.Type = thrift.New(format.Double)
	case kindText:
		e.Type = thrift.New(format.ByteArray)
		annotate(new(format.StringType), deprecated.UTF8)
	case kindJSON:
		e.Type = thrift.New(format.ByteArray)
		annotate(new(format.JsonType), deprecated.Json)
	case kindDate:
		e.Type = thrift.New(format.Int32)
		annotate(new(format.DateType), deprecated.Date)
	case kindTimestamp, kindTimestampTZ:
		e.Type = thrift.New(format.Int64)
		micros := format.TimeUnit{Value: new(format.MicroSeconds)}
		annotate(&format.TimestampType{IsAdjustedToUTC: field.Kind == kindTimestampTZ, Unit: micros}, deprecated.TimestampMicros)
	case kindDecimal:
		if field.Precision > int64Precision { // more digits than fit into an int64
			e.Type = thrift.New(format.FixedLenByteArray)
			e.TypeLength = thrift.New[int32](16)
		} else if field.Precision > 0 {
			e.Type = thrift.New(format.Int64)
		}
		e.Precision = thrift.New(int32(field.Precision))
		e.Scale = thrift.New(int32(field.Scale))
		annotate(&format.DecimalType{Precision: e.Precision.V, Scale: e.Scale.V}, deprecated.Decimal)
	}
	return e
}
