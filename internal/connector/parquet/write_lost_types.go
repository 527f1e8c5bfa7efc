package parquet

// A sink with `types: input` writes Parquet's own types, and the metadata of Arrow or pandas may say more about a column. The
// sink copies the time zones and the categoricals of top-level columns. It stops where values would lose their meaning, and
// warns of any other lost type.

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
)

// The descriptions in connector.InputTable.LostTypes that the sink acts on. They appear in stored schemas, and must not change.
const (
	lostRangeIndex  = "range index" // a named index of pandas that only the metadata has, so that no row has its values
	lostCategorical = "categorical"
	lostOrder       = "categorical with an order"
	lostZonePrefix  = "timestamp in "
)

// tableSchemaOf returns the schema of a footer with those elements and keys.
func tableSchemaOf(elements []format.SchemaElement, keys []keyValue) (*tableSchema, error) {
	footer := &tableFooter{KeyValues: keys}
	for _, e := range elements {
		footer.Schema = append(footer.Schema, encodeElement(e))
	}
	return parseTableSchema(footer)
}

// lostTypes returns connector.InputTable.LostTypes for the selected columns.
func (r *Reader) lostTypes() map[string]string {
	schema, err := tableSchemaOf(r.footer.Schema, r.footer.KeyValues)
	if err != nil { // `records: table` could not read the file either.
		return nil
	}
	byFirstChunk := make(map[int]*tableField)
	for _, f := range schema.root.children {
		byFirstChunk[f.firstLeaf().chunkIndex] = f
	}
	lost := make(map[string]string)
	for _, n := range r.root.children {
		if len(n.columns) == 0 { // The column is from the file's path, or is its index.
			continue
		}
		if typeName := byFirstChunk[n.columns[0].index].lostType(); typeName != "" {
			lost[n.name] = typeName
		}
	}
	if _, name := r.namedRangeIndex(); name != "" && len(r.in.Columns) == 0 && schema.root.child(name, 0) == nil {
		lost[name] = lostRangeIndex
	}
	return lost
}

// lostType describes the first type in f that Parquet's schema does not express, or returns "". The size of offsets, as in
// large_string, changes no value and does not count.
func (f *tableField) lostType() string {
	if f == nil {
		return ""
	}
	extension := slices.IndexFunc(f.arrow.metadata, func(p keyValue) bool { return p.Key == arrowExtensionPrefix+"name" })
	switch t, kind := f.arrow, f.valueType.kind; {
	case extension >= 0 && kind != kindUUID && kind != kindJSON:
		return t.metadata[extension].Value
	case t.id == arrowDuration:
		return "duration"
	case t.id == arrowTimestamp && !slices.Contains([]string{"", "UTC", "Etc/UTC", "+00:00"}, t.timeZone):
		return lostZonePrefix + t.timeZone
	case t.dictionary.isOrdered:
		return lostOrder
	case t.dictionary.indexBits > 0:
		return lostCategorical
	case t.id == arrowFixedList:
		return fmt.Sprintf("list of fixed size %d", t.parameters[0])
	case f.valueType.annotation != "":
		return f.typeName()
	}
	for _, child := range f.children {
		if typeName := child.lostType(); typeName != "" {
			return typeName
		}
	}
	return ""
}

// typesWithMeaning are the lost types without which values would compare or count differently.
var typesWithMeaning = []string{"duration", "pandas.period", lostOrder}

const slicesRemedy = "set records: table on the tap, and have only Python functions before the sink"

// keepArrowTypes handles the lost type of each column that the sink writes, unless the user has declared that column. It stores
// those that the sink can keep in root. tables is parallel to inputs.
func (e *fileEncoding) keepArrowTypes(root *fieldSchema, tables []*fieldSchema, inputs []connector.InputTable, log *slog.Logger) error {
	lost := make(map[string]string)
	for i, input := range slices.Backward(inputs) {
		maps.Copy(lost, input.LostTypes)
		for column, typeName := range input.LostTypes {
			switch isWritten := root.field(column) != nil; {
			case typeName == lostRangeIndex && !isWritten && root.hasFieldsOf(tables[i]):
				return fmt.Errorf("%s has the index %.60q, which pandas has stored in no column: to keep it, list it with the other columns "+
					"under columns on a tap without records: table; to drop it, set types: infer on the sink", input.Name, column)
			case isWritten && e.overrides.field(column) == nil && slices.Contains(typesWithMeaning, typeName):
				return fmt.Errorf("the column %.60q has a %s, whose values would lose their meaning: %s, "+
					"or choose its type with columns on the sink", column, typeName, slicesRemedy)
			}
		}
	}
	for _, column := range slices.Sorted(maps.Keys(lost)) {
		f, typeName := root.field(column), lost[column]
		switch {
		case f == nil || typeName == lostRangeIndex || e.overrides.field(column) != nil:
		case f.Kind == kindText && typeName == lostCategorical, f.Kind == kindTimestampTZ && strings.HasPrefix(typeName, lostZonePrefix):
			f.ArrowType = typeName
		default:
			log.Warn("types: input cannot keep the type of a column", "column", column, "type", fmt.Sprintf("%.100s", typeName),
				"remedy", slicesRemedy)
		}
	}
	return nil
}

// arrowMetadata returns the keys of a footer that state each fieldSchema.ArrowType, or nil if no column has one.
func (e *fileEncoding) arrowMetadata() []format.KeyValue {
	if !slices.ContainsFunc(e.root.Fields, func(f *fieldSchema) bool { return f.ArrowType != "" }) {
		return nil
	}
	schema, err := tableSchemaOf(e.schema, nil)
	if err != nil { // The schema has two fields of one name, so Arrow's readers reject the file anyway.
		return nil
	}
	for i, f := range e.root.Fields {
		if zone, hasZone := strings.CutPrefix(f.ArrowType, lostZonePrefix); hasZone {
			schema.root.children[i].arrow.timeZone = zone
		} else if f.ArrowType == lostCategorical {
			schema.root.children[i].arrow.dictionary = arrowDictionary{indexBits: 32, isSigned: true}
		}
	}
	return []format.KeyValue{{Key: arrowSchemaKey, Value: encodeArrowSchema(schema.root, nil)}}
}
