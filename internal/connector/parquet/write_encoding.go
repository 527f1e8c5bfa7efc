package parquet

import (
	"encoding/json"
	"errors"
	"log/slog"
	"slices"

	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/base/fieldpath"
	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/record/docbuffer"
)

// fileEncoding implements connector.FileEncoding, through which a sink converts JSON lines to Parquet files. It holds the
// sink's columns, which the user declares or the sink infers from its first rows. Once the columns are known, it is
// immutable.
type fileEncoding struct {
	// columnsDeclared is set if the user listed the columns. Fields that are not listed are then dropped, and JSON strings
	// are converted to the type of their column.
	columnsDeclared bool
	root            *coltype.Field         // a struct whose fields are the columns; nil while they are not known
	layout          *outputField           // root, prepared for parsing rows
	schemaJSON      []byte                 // root as JSON, which the sink stores so that it uses the same columns after a restart
	schema          []format.SchemaElement // root as the schema of a Parquet footer
	metadata        []format.KeyValue      // the keys of that footer
	leafColumns     []leafColumn

	// usesInputTypes is set for `types: input`. overrides then has the declared columns, and earlier may have the columns of
	// an existing output, which take the place of inference.
	usesInputTypes     bool
	overrides, earlier *coltype.Field

	mayWiden      bool // AllowWidening was called
	sharesColumns bool // ShareColumns was called
}

// outputField is a field of the columns, with the values that depend on its position among them.
type outputField struct {
	*coltype.Field
	children    []*outputField // parallel to Fields
	indexByName map[string]int // index into children; only for a struct

	jsonKey                string // the name as a JSON key, with its colon
	displayPath            string // the field's path, for messages
	isDeclared             bool   // the user has declared the type, of this field or of one around it
	isInferredInteger      bool   // the values have made the field an integer
	id                     int    // index into fileEncoding.schema
	pqfile.Levels                 // Parquet's definition and repetition levels, which encode nesting, for a non-null value
	firstColumn, endColumn int    // the half-open range of the field's leaf columns
	// fixedLists has the lists of a fixed size that are null whenever this field is.
	fixedLists []*outputField
}

// leafColumn describes a column of primitive values in the files that are written.
type leafColumn struct {
	// levels holds the column's maximum definition level (how many fields on its path are optional or repeated) and
	// repetition level (how many lists enclose it).
	pqfile.Levels
	typ       format.Type
	width     int // of a FixedLenByteArray
	path      []string
	hasBounds bool // the values sort as signed integers, so the statistics include their minimum and maximum
}

// NewEncoding returns an encoding for the given columns. The caller must have validated their types with CheckType. If
// there are no columns, they are inferred later.
func NewEncoding(columns []connector.Column) connector.FileEncoding {
	e := &fileEncoding{columnsDeclared: len(columns) > 0}
	e.setSchema(coltype.ParseColumns(columns))
	return e
}

// Schema returns the columns in the form that RestoreSchema accepts, or nil while they are not known.
func (e *fileEncoding) Schema() []byte { return e.schemaJSON }

// InferSchema derives the columns from sample lines alone. Lines that are not JSON objects are ignored.
func (e *fileEncoding) InferSchema(lines [][]byte, buffers *docbuffer.Set) {
	e.setSchema(coltype.Infer(lines, buffers, e.usesInputTypes))
}

// RestoreSchema adopts the columns that Schema returned before a restart. With `types: input`, columns that were chosen
// without the input's types only serve ChooseSchema.
func (e *fileEncoding) RestoreSchema(schema []byte) error {
	root := new(coltype.Field)
	if json.Unmarshal(schema, root) != nil || root.Kind != coltype.KindStruct || !root.IsValid(0) { // 0 is the nesting depth.
		return errors.New("the stored columns are not those of a Parquet sink")
	}
	if e.usesInputTypes && root.Origin != coltype.OriginInput {
		e.earlier = root
		return nil
	}
	e.setSchema(e.withOverrides(root))
	return nil
}

func (e *fileEncoding) NewRowBuffer() connector.RowBuffer { return &rowBuffer{fileEncoding: e} }

// setSchema makes the fields of root the columns, unless root has none.
func (e *fileEncoding) setSchema(root *coltype.Field) {
	if len(root.Fields) == 0 {
		return
	}
	e.root = root
	e.schemaJSON, _ = json.Marshal(root) // Marshaling strings, numbers and lists cannot fail.
	e.layout = &outputField{Field: root, isDeclared: e.columnsDeclared}
	e.addToSchema(e.layout, []string{"schema"}, pqfile.Levels{})
	e.schema[0].RepetitionType = thrift.New(format.Required) // All fields are optional, except for the root and the keys of maps.
	e.metadata = pqslice.ArrowMetadata(root, e.schema, nil)
}

// addToSchema appends a field and its descendants to e.schema and e.leafColumns, depth first. In each outputField, it
// also fills in the values that depend on the field's position in the schema, such as the range of its leaf columns. lv
// holds the field's definition and repetition levels. A list gets Parquet's standard three-level structure.
func (e *fileEncoding) addToSchema(field *outputField, path []string, lv pqfile.Levels) {
	element := field.SchemaElement()
	element.Name = path[len(path)-1]
	field.jsonKey = string(coltype.AppendString(nil, []byte(field.Name))) + ":"
	field.id, field.isInferredInteger = len(e.schema), field.IsInteger() && field.Origin != coltype.OriginInput
	field.Levels = lv
	field.firstColumn = len(e.leafColumns)
	e.schema = append(e.schema, element)
	for _, f := range field.Fields {
		field.children = append(field.children, &outputField{Field: f, isDeclared: field.isDeclared || f.Origin == coltype.OriginColumns})
	}
	if len(field.Fields) > 0 {
		field.Lookup("") // The first call builds an index, which concurrent conversions then only read.
	}
	switch field.Kind {
	case coltype.KindStruct:
		field.indexByName = make(map[string]int, len(field.children))
		for i, f := range field.children {
			field.indexByName[f.Name] = i
			f.displayPath = field.displayPath + fieldpath.JQSelector(f.Name)
			e.addToSchema(f, append(path, f.Name), pqfile.Levels{Def: lv.Def + 1, Rep: lv.Rep})
			field.fixedLists = append(field.fixedLists, f.fixedLists...)
		}
	case coltype.KindList:
		// Any other extension type may require the fixed size.
		if t := field.Traits(); t.Length > 0 && (t.Extension == "" || t.Extension == coltype.TensorExtension) {
			field.fixedLists = []*outputField{field}
		}
		e.schema = append(e.schema, format.SchemaElement{Name: "list", RepetitionType: thrift.New(format.Repeated), NumChildren: thrift.New[int32](1)})
		field.children[0].displayPath = field.displayPath + "[]"
		e.addToSchema(field.children[0], append(path, "list", "element"), pqfile.Levels{Def: lv.Def + 2, Rep: lv.Rep + 1})
	case coltype.KindMap:
		e.schema = append(e.schema, format.SchemaElement{Name: "key_value", RepetitionType: thrift.New(format.Repeated), NumChildren: thrift.New[int32](2)})
		key, value := field.children[0], field.children[1]
		key.displayPath, value.displayPath = "a key of "+field.displayPath, field.displayPath+"[]"
		e.addToSchema(key, append(path, "key_value", "key"), lv.InList())
		e.schema[key.id].RepetitionType = thrift.New(format.Required)
		e.addToSchema(value, append(path, "key_value", "value"), pqfile.Levels{Def: lv.Def + 2, Rep: lv.Rep + 1})
	default:
		typ := element.Type.V
		hasBounds := typ == format.Int32 && field.Kind != coltype.KindUInteger || typ == format.Int64 && field.Kind != coltype.KindUBigint
		e.leafColumns = append(e.leafColumns, leafColumn{lv, typ, int(element.TypeLength.V), slices.Clone(path[1:]), hasBounds})
	}
	field.endColumn = len(e.leafColumns)
}

// maxFallbackWarnings is how many columns are named in a warning of their own for having become JSON.
const maxFallbackWarnings = 20

// warnOfFallbacks names the fields within s that inference has made JSON, apart from those that may still widen. warnings
// counts those named so far, and the result is the new count.
func (s *outputField) warnOfFallbacks(log *slog.Logger, mayWiden bool, warnings int) int {
	if reason := s.FallbackReason(); reason != "" && (!mayWiden || s.Placeholder == "") && warnings < maxFallbackWarnings {
		log.Warn("a column is stored as JSON text: set its type with columns on the sink", "column", s.displayPath, "reason", reason)
		return warnings + 1
	}
	for _, f := range s.children {
		warnings = f.warnOfFallbacks(log, mayWiden, warnings)
	}
	return warnings
}
