package pqslice

// A sink with `types: input` writes Parquet's own types, and the metadata of Arrow or pandas may say more about a column. The
// sink copies the ArrowTraits of each field, at any depth. It stops at any other such type, whose values would lose their meaning.

import (
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
)

// The descriptions in connector.InputTable.LostTypes. They appear in stored schemas, and must not change.
const (
	lostDuration    = "duration" // only in the tables that earlier releases have stored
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
func tableSchemaOf(elements []format.SchemaElement, keys []pqfile.KeyValue) (*tableSchema, error) {
	footer := &tableFooter{KeyValues: keys}
	for _, e := range elements {
		footer.Schema = append(footer.Schema, encodeElement(e))
	}
	return parseTableSchema(footer)
}

// selectedColumns returns the children of selection that are columns of footer, by their names in selection.
func selectedColumns(footer *pqfile.Footer, selection *pqfile.Node) map[string]*tableField {
	schema, err := tableSchemaOf(footer.Schema, footer.KeyValues)
	if err != nil { // `records: table` could not read the file either.
		return nil
	}
	byFirstChunk, columns := schema.columnsByFirstChunk(), make(map[string]*tableField)
	for _, n := range selection.Children {
		// A node without columns is from the file's path, or is its index.
		if len(n.Columns) > 0 && byFirstChunk[n.Columns[0].Index] != nil {
			columns[n.Name] = byFirstChunk[n.Columns[0].Index]
		}
	}
	return columns
}

// TraitsOfColumns is TraitsByPath for the children of selection.
func TraitsOfColumns(footer *pqfile.Footer, selection *pqfile.Node) map[string]coltype.ArrowTraits {
	return traitsOfColumns(selectedColumns(footer, selection))
}

func traitsOfColumns(columns map[string]*tableField) map[string]coltype.ArrowTraits {
	traitsByPath := make(map[string]coltype.ArrowTraits)
	for name, column := range columns {
		column.collectTraits(coltype.ChildPath("", name), traitsByPath)
	}
	return traitsByPath
}

// DescribeArrowTypes sets LostTypes and ArrowTraits in table, for the children of selection, which are columns of footer.
func DescribeArrowTypes(table *connector.InputTable, footer *pqfile.Footer, selection *pqfile.Node) {
	columns := selectedColumns(footer, selection)
	table.LostTypes = make(map[string]string)
	for name, column := range columns {
		if typeName := column.lostType(); typeName != "" {
			table.LostTypes[name] = typeName
		}
	}
	if traitsByPath := traitsOfColumns(columns); len(traitsByPath) > 0 {
		table.ArrowTraits, _ = json.Marshal(traitsByPath) // These types cannot cause an error.
	}
}

// lostType describes the first type in f that the sink cannot write, or returns "".
func (f *tableField) lostType() string {
	switch {
	case f.traits().Extension == lostPeriod:
		return lostPeriod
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

// arrowTicks has the length of each of Arrow's units of time.
var arrowTicks = []time.Duration{time.Second, time.Millisecond, time.Microsecond, time.Nanosecond}

func (f *tableField) traits() (t coltype.ArrowTraits) {
	if !slices.Contains([]string{"UTC", "Etc/UTC", "+00:00"}, f.arrow.timeZone) {
		t.TimeZone = f.arrow.timeZone
	}
	if f.arrow.id == arrowFixedList {
		t.Length = int(f.arrow.parameters[0])
	}
	kind := f.valueType.kind
	if unit := int(f.arrow.parameters[0]); f.arrow.id == arrowDuration && kind == coltype.KindBigint && unit >= 0 && unit < len(arrowTicks) {
		t.DurationTick = arrowTicks[unit]
	}
	t.IsCategorical = f.arrow.dictionary.indexBits > 0 && (kind == coltype.KindText || kind == coltype.KindBlob) // Readers restore no others.
	t.Feature, t.ClassLabels = f.featuresEntry, classLabelsIn(f.featuresEntry)
	var others [][2][]byte
	for _, p := range f.arrow.metadata {
		switch {
		case strings.HasPrefix(p.Key, "PARQUET:"): // Such a key describes the input file.
		case !strings.HasPrefix(p.Key, arrowExtensionPrefix):
			others = append(others, [2][]byte{[]byte(p.Key), []byte(p.Value)})
		case kind == coltype.KindUUID, kind == coltype.KindJSON: // Parquet has these types itself.
		case p.Key == extensionNameKey:
			t.Extension = p.Value
		case p.Key == extensionMetadataKey:
			t.ExtensionMetadata = base64.StdEncoding.EncodeToString([]byte(p.Value))
		}
	}
	if others != nil {
		t.Metadata = string(marshalVerbatim(others))
	}
	return t
}

// collectTraits adds the traits of f and of the fields within it. The paths are those of the coltype.Field that TypeOf returns.
func (f *tableField) collectTraits(path string, traitsByPath map[string]coltype.ArrowTraits) {
	if t := f.traits(); t != (coltype.ArrowTraits{}) {
		traitsByPath[path] = t
	}
	for i, child := range f.children {
		name := child.name
		if f.form == pqfile.FormList {
			name = ""
		} else if f.form == pqfile.FormMap {
			name = []string{"key", "value"}[i]
		}
		child.collectTraits(coltype.ChildPath(path, name), traitsByPath)
	}
}

// ArrowMetadata returns the keys of a footer that state the traits of each field of root, or nil if none has any.
// elements is the schema with which root is written. unevenLists are fields whose rows lack the length in their traits.
func ArrowMetadata(root *coltype.Field, elements []format.SchemaElement, unevenLists []*coltype.Field) []format.KeyValue {
	traitsOf := func(f *coltype.Field) coltype.ArrowTraits {
		t := f.Traits()
		if slices.Contains(unevenLists, f) {
			t.Length = 0
		}
		return t
	}
	if !root.Contains(func(f *coltype.Field) bool { return traitsOf(f) != coltype.ArrowTraits{} }) {
		return nil
	}
	schema, err := tableSchemaOf(elements, nil)
	if err != nil { // The schema has two fields of one name, so Arrow's readers reject the file anyway.
		return nil
	}
	schema.root.adoptTraits(root, traitsOf)
	var keys []format.KeyValue
	features := schema.currentMetadata() // pyarrow shows the keys within Arrow's schema, and other readers those of the footer.
	for _, p := range append(features, pqfile.KeyValue{Key: arrowSchemaKey, Value: encodeArrowSchema(schema.root, features)}) {
		keys = append(keys, format.KeyValue{Key: p.Key, Value: p.Value})
	}
	return keys
}

// TraitsByPath returns the traits that the keys of a footer give to the fields of its schema.
func TraitsByPath(elements []format.SchemaElement, keys []pqfile.KeyValue) map[string]coltype.ArrowTraits {
	traitsByPath := make(map[string]coltype.ArrowTraits)
	if schema, err := tableSchemaOf(elements, keys); err == nil { // Arrow's readers reject any other file.
		schema.root.collectTraits("", traitsByPath)
	}
	return traitsByPath
}

// CommonArrowMetadata returns the keys for a file with the rows of two others, which have the results a and b of ArrowMetadata.
func CommonArrowMetadata(elements []format.SchemaElement, a, b []format.KeyValue) ([]format.KeyValue, error) {
	common, err := coltype.CommonTraits(TraitsByPath(elements, pqfile.KeyValuesOf(a)), TraitsByPath(elements, pqfile.KeyValuesOf(b)))
	if err != nil {
		return nil, err
	}
	root, err := pqfile.TypeOfFile(elements)
	if err != nil {
		return nil, err
	}
	root.SetTraits("", common)
	return ArrowMetadata(root, elements, nil), nil
}

// adoptTraits changes the Arrow types of f, which describes the field that is written for s.
func (f *tableField) adoptTraits(s *coltype.Field, traitsOf func(*coltype.Field) coltype.ArrowTraits) {
	t := traitsOf(s)
	if t.TimeZone != "" && f.arrow.id == arrowTimestamp {
		f.arrow.timeZone = t.TimeZone
	}
	if unit := slices.Index(arrowTicks, t.DurationTick); unit >= 0 && s.Kind == coltype.KindBigint {
		f.arrow.arrowStorage = arrowStorage{id: arrowDuration, parameters: [3]int32{int32(unit)}}
	}
	if t.IsCategorical {
		f.arrow.dictionary = arrowDictionary{indexBits: 32, isSigned: true}
	}
	if t.Length > 0 && f.form == pqfile.FormList {
		f.arrow.id, f.arrow.parameters[0] = arrowFixedList, int32(t.Length)
	}
	if t.Extension != "" {
		metadata, _ := base64.StdEncoding.DecodeString(t.ExtensionMetadata) // traits has encoded it.
		f.arrow.metadata = []pqfile.KeyValue{{Key: extensionMetadataKey, Value: string(metadata)}, {Key: extensionNameKey, Value: t.Extension}}
	}
	var others [][2][]byte
	_ = json.Unmarshal([]byte(t.Metadata), &others) // traits has encoded it, unless it is empty.
	for _, pair := range others {
		f.arrow.metadata = append(f.arrow.metadata, pqfile.KeyValue{Key: string(pair[0]), Value: string(pair[1])})
	}
	f.featuresEntry = t.Feature
	for i := range min(len(f.children), len(s.Fields)) {
		f.children[i].adoptTraits(s.Fields[i], traitsOf)
	}
}
