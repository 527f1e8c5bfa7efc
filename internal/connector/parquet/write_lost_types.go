package parquet

// A sink with `types: input` writes Parquet's own types, and the metadata of Arrow or pandas may say more about a column. The
// sink copies the arrowTraits of each field, at any depth. It stops at any other such type, whose values would lose their meaning.

import (
	"encoding/base64"
	"encoding/json"
	"slices"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
)

// The descriptions in connector.InputTable.LostTypes. They appear in stored schemas, and must not change.
const (
	lostDuration    = "duration"
	lostPeriod      = "pandas.period"
	lostOrder       = "categorical with an order"
	lostLogicalType = "geometry or another logical type that weir does not write"
)

// WouldLoseMeaning reports whether a description in connector.InputTable.LostTypes is one of those. The tables that earlier releases
// have stored also name types that the sink need not stop at.
func WouldLoseMeaning(lostType string) bool {
	return slices.Contains([]string{lostDuration, lostPeriod, lostOrder, lostLogicalType}, lostType)
}

const (
	extensionNameKey     = arrowExtensionPrefix + "name"
	extensionMetadataKey = arrowExtensionPrefix + "metadata"
)

// tableSchemaOf returns the schema of a footer with those elements and keys.
func tableSchemaOf(elements []format.SchemaElement, keys []keyValue) (*tableSchema, error) {
	footer := &tableFooter{KeyValues: keys}
	for _, e := range elements {
		footer.Schema = append(footer.Schema, encodeElement(e))
	}
	return parseTableSchema(footer)
}

// describeArrowTypes sets LostTypes and ArrowTraits in table, for the children of selection, which are columns of footer.
func describeArrowTypes(table *connector.InputTable, footer *Footer, selection *Node) {
	schema, err := tableSchemaOf(footer.Schema, footer.KeyValues)
	if err != nil { // `records: table` could not read the file either.
		return
	}
	byFirstChunk := schema.columnsByFirstChunk()
	table.LostTypes = make(map[string]string)
	traitsByPath := make(map[string]arrowTraits)
	for _, n := range selection.children {
		if len(n.columns) == 0 { // The column is from the file's path, or is its index.
			continue
		}
		if column := byFirstChunk[n.columns[0].index]; column != nil {
			if typeName := column.lostType(); typeName != "" {
				table.LostTypes[n.name] = typeName
			}
			column.collectTraits(childPath("", n.name), traitsByPath)
		}
	}
	if len(traitsByPath) > 0 {
		table.ArrowTraits, _ = json.Marshal(traitsByPath) // These types cannot cause an error.
	}
}

// lostType describes the first type in f that the sink cannot write, or returns "".
func (f *tableField) lostType() string {
	switch {
	case f.traits().Extension == lostPeriod:
		return lostPeriod
	case f.arrow.id == arrowDuration:
		return lostDuration
	case f.arrow.dictionary.isOrdered:
		return lostOrder
	case f.valueType.annotation != "", f.geoEntry != "":
		return lostLogicalType
	}
	for _, child := range f.children {
		if typeName := child.lostType(); typeName != "" {
			return typeName
		}
	}
	return ""
}

func (f *tableField) traits() (t arrowTraits) {
	if !slices.Contains([]string{"UTC", "Etc/UTC", "+00:00"}, f.arrow.timeZone) {
		t.TimeZone = f.arrow.timeZone
	}
	if f.arrow.id == arrowFixedList {
		t.Length = int(f.arrow.parameters[0])
	}
	kind := f.valueType.kind
	t.IsCategorical = f.arrow.dictionary.indexBits > 0 && (kind == kindText || kind == kindBlob) // Readers restore no others.
	for _, p := range f.arrow.metadata {
		switch {
		case kind == kindUUID, kind == kindJSON: // Parquet has these types itself.
		case p.Key == extensionNameKey:
			t.Extension = p.Value
		case p.Key == extensionMetadataKey:
			t.ExtensionMetadata = base64.StdEncoding.EncodeToString([]byte(p.Value))
		}
	}
	return t
}

// collectTraits adds the traits of f and of the fields within it. The paths are those of the fieldSchema that TypeOf returns.
func (f *tableField) collectTraits(path string, traitsByPath map[string]arrowTraits) {
	if t := f.traits(); t != (arrowTraits{}) {
		traitsByPath[path] = t
	}
	for i, child := range f.children {
		name := child.name
		if f.form == formList {
			name = ""
		} else if f.form == formMap {
			name = []string{"key", "value"}[i]
		}
		child.collectTraits(childPath(path, name), traitsByPath)
	}
}

// arrowMetadata returns the keys of a footer that state each fieldSchema.Arrow, or nil if no field of root has any.
// elements is the schema with which root is written.
func arrowMetadata(root *Field, elements []format.SchemaElement) []format.KeyValue {
	if !root.contains(func(f *Field) bool { return f.Arrow != arrowTraits{} }) {
		return nil
	}
	schema, err := tableSchemaOf(elements, nil)
	if err != nil { // The schema has two fields of one name, so Arrow's readers reject the file anyway.
		return nil
	}
	schema.root.adoptTraits(root)
	return []format.KeyValue{{Key: arrowSchemaKey, Value: encodeArrowSchema(schema.root, nil)}}
}

// adoptTraits changes the Arrow types of f, which describes the field that is written for s.
func (f *tableField) adoptTraits(s *Field) {
	if s.Arrow.TimeZone != "" && f.arrow.id == arrowTimestamp {
		f.arrow.timeZone = s.Arrow.TimeZone
	}
	if s.Arrow.IsCategorical {
		f.arrow.dictionary = arrowDictionary{indexBits: 32, isSigned: true}
	}
	if s.Arrow.Length > 0 && f.form == formList {
		f.arrow.id, f.arrow.parameters[0] = arrowFixedList, int32(s.Arrow.Length)
	}
	if s.Arrow.Extension != "" {
		metadata, _ := base64.StdEncoding.DecodeString(s.Arrow.ExtensionMetadata) // traits has encoded it.
		f.arrow.metadata = []keyValue{{extensionMetadataKey, string(metadata)}, {extensionNameKey, s.Arrow.Extension}}
	}
	for i := range min(len(f.children), len(s.Fields)) {
		f.children[i].adoptTraits(s.Fields[i])
	}
}
