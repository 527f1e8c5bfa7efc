package pqslice

// This file describes the columns of a slice or a file as a tree of tableFields, and converts between that tree and a
// footer. The tree has one form for each type, whichever of Parquet's legacy spellings the footer uses. Those spellings
// have the same levels as the standard ones, so their pages need no conversion.

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
)

// positionsKey names the metadata that stores tableField.position, depth first, unless each is simply the field's index.
const positionsKey = "weir.positions"

// inputRowsKey names the metadata in which a function tells the next one the row numbers of a slice. No file has a use for it.
const inputRowsKey = "weir.rows"

// A tableSchema is all that a footer says about a table, other than where its rows are. It is immutable once built.
type tableSchema struct {
	root     *tableField
	hasArrow bool           // the footer has Arrow's schema, which the tree holds in tableField.arrow
	pandas   pandasMetadata // nil if the footer has none
	geo      geoHeader
	metadata []pqfile.KeyValue // all other keys, sorted; currentMetadata corrects them
	// isOfTap turns off those corrections, because the bytes of a tap's slices must never change. Their readers make them.
	isOfTap bool
}

// A tableField is a column, or a part of a nested one.
type tableField struct {
	name       string
	form       pqfile.Form
	isOptional bool
	children   []*tableField // the fields of a struct, the element of a list, or the key and the value of a map
	// element has the types of a primitive field, the annotation of a struct, and the ID of any field. It has neither a name,
	// a repetition nor children.
	element tableElement
	// valueType classifies the element of a primitive field. Equal types have equal classes, however they are annotated.
	valueType valueType
	arrow     arrowType
	// These say as JSON how pandas, GeoParquet and Hugging Face describe a top-level field. Each may be "".
	pandasEntry, geoEntry, featuresEntry string
	// hasNoValues marks a primitive field whose type gives way to any other in a merge. Only a sink sets it.
	hasNoValues bool

	// position is the highest index that the field has had among its siblings, in any of the merged schemas. Siblings are
	// sorted by it, and so do not depend on the order in which the schemas were merged.
	position int
	// chunkIndex is the index of a primitive field's chunk in tablePart.chunks. It is void in a merged schema.
	chunkIndex int
}

// valueType is the comparable part of the coltype.Field of a primitive field.
type valueType struct {
	kind                                  coltype.Kind
	precision, scale, secondDigits, width int
	annotation                            pqfile.RawStruct // a logical type that has no Kind, such as GEOMETRY
}

func (t valueType) fieldSchema() *coltype.Field {
	return &coltype.Field{Kind: t.kind, Precision: t.precision, Scale: t.scale, SecondDigits: t.secondDigits, Width: t.width}
}

// setElement sets the type of a primitive field, and the Arrow type that follows from it.
func (f *tableField) setElement(e tableElement) {
	decoded := e.decoded()
	s := coltype.FromElement(&decoded)
	f.element = tableElement{Type: e.Type, TypeLength: e.TypeLength, ConvertedType: e.ConvertedType, Scale: e.Scale,
		Precision: e.Precision, FieldID: f.element.FieldID, LogicalType: e.LogicalType}
	f.valueType = valueType{kind: s.Kind, precision: s.Precision, scale: s.Scale, secondDigits: s.SecondDigits, width: s.Width}
	switch _, isInteger := decoded.LogicalType.Value.(*format.IntType); {
	case !canBeStoredAs(&s, e):
		f.valueType = valueType{kind: coltype.KindByPhysicalType[e.Type.V], annotation: e.LogicalType + "?"}
	case e.LogicalType == "" && s.Kind == coltype.KindTimestamp: // A converted type alone means UTC.
		f.valueType.kind = coltype.KindTimestampTZ
	case !isInteger && s.Kind == coltype.KindByPhysicalType[e.Type.V]:
		f.valueType.annotation = e.LogicalType
	}
	f.arrow = f.impliedArrowType()
}

// canBeStoredAs reports whether the physical type of an element is valid for the type s that its annotation claims.
func canBeStoredAs(s *coltype.Field, e tableElement) bool {
	if s.Kind == coltype.KindDecimal {
		hasDigits := 0 <= s.Scale && s.Scale <= s.Precision && s.Precision <= coltype.MaxDecimalPrecision
		return hasDigits && slices.Contains([]format.Type{format.Int32, format.Int64, format.ByteArray, format.FixedLenByteArray}, e.Type.V)
	}
	usual := s.SchemaElement()
	return s.Kind == coltype.KindNull || e.Type == usual.Type && (e.Type.V != format.FixedLenByteArray || e.TypeLength == usual.TypeLength)
}

// newPrimitiveField returns an optional field of a type that weir's own writer has.
func newPrimitiveField(name string, t valueType) *tableField {
	f := &tableField{name: name, isOptional: true}
	f.setElement(encodeElement(t.fieldSchema().SchemaElement()))
	return f
}

func (f *tableField) isNull() bool { return f.valueType.kind == coltype.KindNull }

// isRepeated reports whether the field is a list or a map, and so adds a repetition level to its children.
func (f *tableField) isRepeated() bool { return f.form == pqfile.FormList || f.form == pqfile.FormMap }

// child returns the field of a struct that has the given name, or nil. hint is its likely index.
func (f *tableField) child(name string, hint int) *tableField {
	if hint < len(f.children) && f.children[hint].name == name {
		return f.children[hint]
	}
	if i := slices.IndexFunc(f.children, func(c *tableField) bool { return c.name == name }); i >= 0 {
		return f.children[i]
	}
	return nil
}

func (f *tableField) firstLeaf() *tableField {
	for f.form != pqfile.FormPrimitive {
		f = f.children[0]
	}
	return f
}

// walk calls visit for all descendants of f, depth first.
func (f *tableField) walk(visit func(*tableField)) {
	for _, c := range f.children {
		visit(c)
		c.walk(visit)
	}
}

// typeName returns the field's type for a message, in the syntax of a declaration where there is one.
func (f *tableField) typeName() string {
	var children []string
	for _, c := range f.children {
		children = append(children, c.name+" "+c.typeName())
	}
	switch {
	case f.form == pqfile.FormList:
		return f.children[0].typeName() + "[]"
	case f.form == pqfile.FormMap:
		return fmt.Sprintf("map(%s, %s)", f.children[0].typeName(), f.children[1].typeName())
	case f.form == pqfile.FormObject:
		return fmt.Sprintf("struct(%s)", strings.Join(children, ", "))
	case f.arrow.id == arrowDuration:
		return fmt.Sprintf("duration(%d)", 3*f.arrow.parameters[0])
	case f.valueType.annotation != "":
		return fmt.Sprintf("%s with the logical type %x", f.valueType.kind, f.valueType.annotation)
	}
	return f.valueType.fieldSchema().TypeName()
}

// parseTableSchema returns the schema in a footer.
func parseTableSchema(footer *tableFooter) (*tableSchema, error) {
	decoded := make([]format.SchemaElement, len(footer.Schema))
	elements := make(map[*format.SchemaElement]tableElement, len(decoded))
	for i, e := range footer.Schema {
		decoded[i] = e.decoded()
		elements[&decoded[i]] = e
	}
	tree, err := pqfile.ParseSchema(decoded)
	if err != nil {
		return nil, err
	}
	root, err := newTableField(tree, elements)
	if err != nil {
		return nil, err
	}
	s := &tableSchema{root: root}
	s.adoptMetadata(footer.KeyValues)
	return s, nil
}

// newTableField converts a node of the reader's tree. elements has the original of each Node.element.
func newTableField(n *pqfile.Node, elements map[*format.SchemaElement]tableElement) (*tableField, error) {
	e := elements[n.Element] // zero for the root, and for the list that a repeated field implies
	f := &tableField{name: n.Name, form: n.Form, isOptional: e.Repetition.V == format.Optional}
	f.element.FieldID = e.FieldID
	children := n.Children
	switch n.Form {
	case pqfile.FormPrimitive:
		f.chunkIndex = n.Columns[0].Index
		f.setElement(e)
		return f, nil
	case pqfile.FormMap:
		children = children[0].Children
	case pqfile.FormObject:
		if _, isVariant := e.decoded().LogicalType.Value.(*format.VariantType); isVariant {
			f.element.LogicalType = e.LogicalType
		}
	}
	names := make(map[string]bool, len(children))
	for i, node := range children {
		if names[node.Name] {
			return nil, pqfile.RejectionError(fmt.Sprintf("has two columns named %.60q, which records: table cannot tell apart: rename one", node.Name))
		}
		names[node.Name] = true
		child, err := newTableField(node, elements)
		if err != nil {
			return nil, err
		}
		child.position = i
		f.children = append(f.children, child)
	}
	f.arrow = f.impliedArrowType()
	return f, nil
}

// adoptMetadata moves what the keys of a footer say about single fields into the tree, and stores the other keys. Metadata
// that cannot be parsed is dropped, because it could not be kept up to date.
func (s *tableSchema) adoptMetadata(footerKeys []pqfile.KeyValue) {
	pairs := footerKeys
	if i := slices.IndexFunc(pairs, func(p pqfile.KeyValue) bool { return p.Key == arrowSchemaKey }); i >= 0 {
		// Arrow's schema repeats the footer's keys, and pyarrow uses those copies.
		pairs = slices.Concat(s.adoptArrowSchema(pairs[i].Value), pairs)
	}
	pairs = sortedByKey(pairs)
	for _, p := range pairs {
		switch p.Key {
		case arrowSchemaKey, inputRowsKey:
		case pandasKey:
			s.adoptPandasMetadata(p.Value)
		case positionsKey:
			var positions []int
			_ = json.Unmarshal([]byte(p.Value), &positions) // Without valid positions, the indexes apply.
			s.root.walk(func(f *tableField) {
				if len(positions) > 0 {
					f.position, positions = positions[0], positions[1:]
				}
			})
		default:
			s.metadata = append(s.metadata, p)
		}
	}
	s.adoptColumnEntries()
}

// sortedByKey returns a sorted copy of pairs, with only the first pair of each key.
func sortedByKey(pairs []pqfile.KeyValue) []pqfile.KeyValue {
	pairs = slices.Clone(pairs)
	slices.SortStableFunc(pairs, func(a, b pqfile.KeyValue) int { return strings.Compare(a.Key, b.Key) })
	return slices.CompactFunc(pairs, func(a, b pqfile.KeyValue) bool { return a.Key == b.Key })
}

// columnsByFirstChunk returns the top-level fields by the chunk index of their first leaf.
func (s *tableSchema) columnsByFirstChunk() map[int]*tableField {
	columns := make(map[int]*tableField)
	for _, f := range s.root.children {
		columns[f.firstLeaf().chunkIndex] = f
	}
	return columns
}

// withColumns returns a schema that has other top-level fields.
func (s *tableSchema) withColumns(columns []*tableField) *tableSchema {
	changed := *s
	changed.root = &tableField{form: pqfile.FormObject}
	for i, c := range columns {
		column := *c
		column.position = i
		changed.root.children = append(changed.root.children, &column)
	}
	if !changed.hasLayoutOf(s) {
		changed.metadata = slices.DeleteFunc(slices.Clone(s.metadata), func(p pqfile.KeyValue) bool {
			return p.Key == sparkSchemaKey || isSchemaCopy(p.Key) && !s.isOfTap
		})
	}
	return &changed
}

// hasLayoutOf reports whether the two schemas differ at most in their metadata.
func (s *tableSchema) hasLayoutOf(other *tableSchema) bool {
	return slices.Equal(s.elements(), other.elements())
}

// newFooter returns a footer with the schema, and without row groups.
func (s *tableSchema) newFooter() *tableFooter {
	footer := &tableFooter{Version: 1, Schema: s.elements(), KeyValues: slices.Clone(s.metadata), CreatedBy: tablesCreatedBy}
	if !s.isOfTap {
		footer.KeyValues = s.currentMetadata()
	}
	if s.pandas != nil {
		footer.KeyValues = append(footer.KeyValues, pqfile.KeyValue{Key: pandasKey, Value: s.encodePandasMetadata()})
	}
	if s.hasArrow {
		footer.KeyValues = append(footer.KeyValues, pqfile.KeyValue{Key: arrowSchemaKey, Value: encodeArrowSchema(s.root, footer.KeyValues)})
	}
	var positions []int
	areIndexes := s.root.hasIndexPositions()
	s.root.walk(func(f *tableField) {
		positions, areIndexes = append(positions, f.position), areIndexes && f.hasIndexPositions()
		if f.form == pqfile.FormPrimitive {
			footer.ColumnOrders = append(footer.ColumnOrders, typeDefinedOrder)
		}
	})
	if !areIndexes {
		text, _ := json.Marshal(positions) // Integers can always be encoded.
		footer.KeyValues = append(footer.KeyValues, pqfile.KeyValue{Key: positionsKey, Value: string(text)})
	}
	return footer
}

func (f *tableField) hasIndexPositions() bool {
	for i, c := range f.children {
		if c.position != i {
			return false
		}
	}
	return true
}

// The annotations and inner groups of Parquet's standard lists and maps, by form.
var (
	repeatedGroupNames = map[pqfile.Form]string{pqfile.FormList: "list", pqfile.FormMap: "key_value"}
	repeatedElements   = map[pqfile.Form]tableElement{
		pqfile.FormList: encodeElement(format.SchemaElement{ConvertedType: thrift.New(deprecated.List), LogicalType: format.LogicalType{Value: new(format.ListType)}}),
		pqfile.FormMap:  encodeElement(format.SchemaElement{ConvertedType: thrift.New(deprecated.Map), LogicalType: format.LogicalType{Value: new(format.MapType)}}),
	}
)

// elements returns the schema as a footer lists it.
func (s *tableSchema) elements() []tableElement {
	group := func(name string, repetition format.FieldRepetitionType, f *tableField) tableElement {
		return tableElement{Name: name, Repetition: thrift.New(repetition), NumChildren: thrift.New(int32(len(f.children)))}
	}
	elements := []tableElement{group("schema", format.Required, s.root)}
	s.root.walk(func(f *tableField) {
		e := f.element
		if f.isRepeated() {
			e = repeatedElements[f.form]
			e.FieldID, e.NumChildren = f.element.FieldID, thrift.New[int32](1)
		} else if f.form == pqfile.FormObject {
			e.NumChildren = thrift.New(int32(len(f.children)))
		}
		e.Name, e.Repetition = f.name, thrift.New(format.Required)
		if f.isOptional {
			e.Repetition = thrift.New(format.Optional)
		}
		elements = append(elements, e)
		if f.isRepeated() {
			elements = append(elements, group(repeatedGroupNames[f.form], format.Repeated, f))
		}
	})
	return elements
}

// A tableLeaf is a primitive field together with its location in a schema.
type tableLeaf struct {
	*tableField
	ancestry  []*tableField // from the top-level field to the leaf itself
	indexes   []int         // of each of those among its siblings
	path      []string      // the names of the schema elements from the top-level field on
	maxLevels pqfile.Levels
}

// leaves returns the primitive fields in the order of their chunks in a row group.
func (s *tableSchema) leaves() []tableLeaf { return appendLeaves(nil, tableLeaf{tableField: s.root}) }

// asOnlyLeaf returns a primitive field as a top-level column.
func (f *tableField) asOnlyLeaf() tableLeaf {
	return appendLeaves(nil, tableLeaf{tableField: &tableField{children: []*tableField{f}}})[0]
}

func appendLeaves(leaves []tableLeaf, parent tableLeaf) []tableLeaf {
	for i, f := range parent.children {
		l := tableLeaf{tableField: f, ancestry: append(slices.Clip(parent.ancestry), f), indexes: append(slices.Clip(parent.indexes), i),
			path: append(slices.Clip(parent.path), f.name), maxLevels: parent.maxLevels}
		if f.isOptional {
			l.maxLevels.Def++
		}
		if f.isRepeated() {
			l.maxLevels = l.maxLevels.InList()
			l.path = append(l.path, repeatedGroupNames[f.form])
		}
		if f.form == pqfile.FormPrimitive {
			leaves = append(leaves, l)
		}
		leaves = appendLeaves(leaves, l)
	}
	return leaves
}

// valueBytes returns the size of each value of a primitive field in a ValueBuffer, or 0 if it varies.
func (f *tableField) valueBytes() int {
	switch f.element.Type.V {
	case format.Boolean:
		return 1
	case format.Int32, format.Float:
		return 4
	case format.Int64, format.Double:
		return 8
	case format.Int96:
		return 12
	case format.FixedLenByteArray:
		return int(f.element.TypeLength.V)
	}
	return 0
}
