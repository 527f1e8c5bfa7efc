package parquet

// A sink with `types: input` writes Parquet's own types, and the metadata of Arrow or pandas may say more about a column. The
// sink copies the arrowTraits of each field, at any depth. It stops at any other such type, whose values would lose their meaning.

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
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

// typesWithMeaning lists those. The tables that earlier releases have stored also name types that the sink need not stop at.
var typesWithMeaning = []string{lostDuration, lostPeriod, lostOrder, lostLogicalType}

const (
	extensionNameKey     = arrowExtensionPrefix + "name"
	extensionMetadataKey = arrowExtensionPrefix + "metadata"
)

// arrowTraits is what Arrow's schema adds to the Parquet type of a field. The size of offsets, as in large_string, changes no
// value and is left out.
type arrowTraits struct {
	TimeZone          string `json:"time_zone,omitempty"`
	IsCategorical     bool   `json:"categorical,omitempty"`
	Length            int    `json:"length,omitempty"` // of each list; 0 if that varies
	Extension         string `json:"extension,omitempty"`
	ExtensionMetadata string `json:"extension_metadata,omitempty"` // in base64
}

// unify keeps the traits that two inputs share. It reports false if their extension types differ.
func (t *arrowTraits) unify(other arrowTraits) bool {
	if t.TimeZone != other.TimeZone {
		t.TimeZone = ""
	}
	if t.Length != other.Length {
		t.Length = 0
	}
	t.IsCategorical = t.IsCategorical && other.IsCategorical
	return t.Extension == other.Extension && t.ExtensionMetadata == other.ExtensionMetadata
}

// tableSchemaOf returns the schema of a footer with those elements and keys.
func tableSchemaOf(elements []format.SchemaElement, keys []keyValue) (*tableSchema, error) {
	footer := &tableFooter{KeyValues: keys}
	for _, e := range elements {
		footer.Schema = append(footer.Schema, encodeElement(e))
	}
	return parseTableSchema(footer)
}

// describeArrowTypes sets LostTypes and ArrowTraits in table, for the selected columns.
func (r *Reader) describeArrowTypes(table *connector.InputTable) {
	schema, err := tableSchemaOf(r.footer.Schema, r.footer.KeyValues)
	if err != nil { // `records: table` could not read the file either.
		return
	}
	byFirstChunk := make(map[int]*tableField)
	for _, f := range schema.root.children {
		byFirstChunk[f.firstLeaf().chunkIndex] = f
	}
	table.LostTypes = make(map[string]string)
	traitsByPath := make(map[string]arrowTraits)
	for _, n := range r.root.children {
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

// collectTraits adds the traits of f and of the fields within it. The paths are those of the fieldSchema that schemaFromNode returns.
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

// setTraits gives s and each field within it the traits of its path, or none.
func (s *fieldSchema) setTraits(path string, traitsByPath map[string]arrowTraits) {
	s.Arrow = traitsByPath[path]
	for _, f := range s.Fields {
		f.setTraits(childPath(path, f.Name), traitsByPath)
	}
}

// rejectLostTypes returns an error if a column of root has a lost type in an input, unless the user has declared that column.
func (e *fileEncoding) rejectLostTypes(root *fieldSchema, inputs []connector.InputTable) error {
	for _, input := range inputs {
		for _, column := range slices.Sorted(maps.Keys(input.LostTypes)) {
			typeName := input.LostTypes[column]
			if root.field(column) != nil && e.overrides.field(column) == nil && slices.Contains(typesWithMeaning, typeName) {
				return fmt.Errorf("the column %.60q has a %s, whose values would lose their meaning: set records: table on the tap, "+
					"and have only Python functions before the sink, or choose its type with columns on the sink", column, typeName)
			}
		}
	}
	return nil
}

// arrowMetadata returns the keys of a footer that state each fieldSchema.Arrow, or nil if no field has any.
func (e *fileEncoding) arrowMetadata() []format.KeyValue {
	if !e.root.contains(func(f *fieldSchema) bool { return f.Arrow != arrowTraits{} }) {
		return nil
	}
	schema, err := tableSchemaOf(e.schema, nil)
	if err != nil { // The schema has two fields of one name, so Arrow's readers reject the file anyway.
		return nil
	}
	schema.root.adoptTraits(e.root)
	return []format.KeyValue{{Key: arrowSchemaKey, Value: encodeArrowSchema(schema.root, nil)}}
}

// adoptTraits changes the Arrow types of f, which describes the field that is written for s.
func (f *tableField) adoptTraits(s *fieldSchema) {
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
