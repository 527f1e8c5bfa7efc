package parquet

// A sink with `types: input` writes Parquet's own types. What only the metadata of Arrow or pandas says about a column is
// lost, as is a logical type that weir has no name for. This file finds those columns, so that the sink can report them.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"weir/internal/connector"
)

// lostTypes returns connector.InputTable.LostTypes for the selected columns.
func (r *Reader) lostTypes() map[string]string {
	footer := &tableFooter{KeyValues: r.footer.KeyValues}
	for _, e := range r.footer.Schema {
		footer.Schema = append(footer.Schema, encodeElement(e))
	}
	schema, err := parseTableSchema(footer)
	if err != nil { // `records: table` could not read the file either.
		return nil
	}
	byFirstChunk := make(map[int]*tableField)
	for _, f := range schema.root.children {
		byFirstChunk[f.firstLeaf().chunkIndex] = f
	}
	lost := make(map[string]string)
	for _, n := range r.root.children {
		if len(n.columns) == 0 { // The column is from the file's path.
			continue
		}
		if typeName := byFirstChunk[n.columns[0].index].lostType(); typeName != "" {
			lost[n.name] = typeName
		}
	}
	var indexName string
	if index, ok := schema.pandas.rangeIndex(); ok && json.Unmarshal(index.Name, &indexName) == nil && indexName != "" {
		lost[indexName] = cmp.Or(lost[indexName], lostRangeIndex)
	}
	return lost
}

// lostRangeIndex stands for a named index of pandas that only the metadata has, so that no row has its values.
const lostRangeIndex = "range index"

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
		return "timestamp in " + t.timeZone
	case t.dictionary.indexBits > 0:
		return "categorical"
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

// typesWithUnit are the lost types whose values would become bare integers, which mean something else.
var typesWithUnit = []string{"duration", "pandas.period"}

const slicesRemedy = "set records: table on the tap, and have only Python functions before the sink"

// checkLostTypes reports each lost type of a column that the sink writes, unless the user has declared that column. It returns an
// error for one of typesWithUnit, and logs the others, whose values survive.
func (e *fileEncoding) checkLostTypes(root *fieldSchema, inputs []connector.InputTable, log *slog.Logger) error {
	lost := make(map[string]string)
	for _, input := range slices.Backward(inputs) {
		maps.Copy(lost, input.LostTypes)
	}
	for _, column := range slices.Sorted(maps.Keys(lost)) {
		switch isWritten := root.field(column) != nil; {
		case lost[column] == lostRangeIndex && !isWritten:
			log.Warn("types: input cannot keep a named index that pandas has stored only as a range", "column", column,
				"remedy", "write the input with index=True, and set records: table on the tap")
		case lost[column] == lostRangeIndex || !isWritten || e.overrides.field(column) != nil:
		case slices.Contains(typesWithUnit, lost[column]):
			return fmt.Errorf("the column %.60q has a %s, which would become a number without its unit: %s, "+
				"or choose its type with columns on the sink", column, lost[column], slicesRemedy)
		default:
			log.Warn("types: input cannot keep the type of a column", "column", column, "type", fmt.Sprintf("%.100s", lost[column]),
				"remedy", slicesRemedy)
		}
	}
	return nil
}
