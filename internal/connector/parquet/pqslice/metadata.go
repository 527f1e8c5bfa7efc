package pqslice

// Other programs describe the columns in keys of the footer, and trust those keys when they read it. This file keeps them
// true when columns are selected, replaced or merged:
//
//   - A copy of the schema is dropped.
//   - GeoParquet and Hugging Face have an entry for each column. It moves into the tableField, and follows that field.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/connector/parquet/pqfile"
)

const (
	sparkSchemaKey = "org.apache.spark.sql.parquet.row.metadata"
	geoKey         = "geo"
	featuresKey    = "huggingface"
)

// isSchemaCopy reports whether a key repeats the schema, as JSON with a list of fields.
func isSchemaCopy(key string) bool {
	return key == sparkSchemaKey || key == "parquet.avro.schema" || key == "avro.schema" || key == "iceberg.schema"
}

// isListedBy reports whether a copy of the schema has the names of its columns.
func (s *tableSchema) isListedBy(schemaCopy string) bool {
	type field struct{ Name string }
	var listed struct{ Fields []field }
	return json.Unmarshal([]byte(schemaCopy), &listed) == nil &&
		slices.EqualFunc(listed.Fields, s.root.children, func(a field, b *tableField) bool { return a.Name == b.name })
}

// A jsonObject holds its members as they were written, since the order of a struct's features matters.
type jsonObject = map[string]json.RawMessage

// geoHeader is what geoKey says about the entire file.
type geoHeader struct {
	Version string `json:"version"`
	Primary string `json:"primary_column"`
}

func mergeGeoHeaders(a, b geoHeader) geoHeader {
	return geoHeader{max(a.Version, b.Version), max(a.Primary, b.Primary)}
}

// geoMetadata is the value of geoKey.
type geoMetadata struct {
	geoHeader
	Columns jsonObject `json:"columns"`
}

// featuresMetadata is the value of featuresKey.
type featuresMetadata struct {
	Info struct {
		Features jsonObject `json:"features"`
	} `json:"info"`
}

// parseColumnEntries returns the values of the two keys. One that is missing or damaged has no entries.
func parseColumnEntries(pairs []pqfile.KeyValue) (geo geoMetadata, features featuresMetadata) {
	targets := map[string]any{geoKey: &geo, featuresKey: &features}
	for _, p := range pairs {
		var compact bytes.Buffer // Equal entries must have equal text.
		if targets[p.Key] != nil && json.Compact(&compact, []byte(p.Value)) == nil {
			_ = json.Unmarshal(compact.Bytes(), targets[p.Key])
		}
	}
	return geo, features
}

func (s *tableSchema) adoptColumnEntries() {
	geo, features := parseColumnEntries(s.metadata)
	s.geo = geo.geoHeader
	for _, f := range s.root.children {
		f.geoEntry, f.featuresEntry = string(geo.Columns[f.name]), string(features.Info.Features[f.name])
	}
}

// currentMetadata returns s.metadata as it is true of the columns. A key that is still true keeps its text.
func (s *tableSchema) currentMetadata() []pqfile.KeyValue {
	pairs := slices.DeleteFunc(slices.Clone(s.metadata), func(p pqfile.KeyValue) bool { return isSchemaCopy(p.Key) && !s.isListedBy(p.Value) })
	update := func(key string, before, after jsonObject, value any) {
		if maps.EqualFunc(before, after, func(a, b json.RawMessage) bool { return bytes.Equal(a, b) }) {
			return
		}
		if pairs = slices.DeleteFunc(pairs, func(p pqfile.KeyValue) bool { return p.Key == key }); len(after) > 0 {
			pairs = sortedByKey(append(pairs, pqfile.KeyValue{Key: key, Value: string(marshalVerbatim(value))}))
		}
	}
	geo, features := geoMetadata{s.geo, jsonObject{}}, featuresMetadata{}
	features.Info.Features = jsonObject{}
	for _, f := range s.root.children {
		if f.geoEntry != "" {
			geo.Columns[f.name] = s.withoutMissingCovering(f.geoEntry)
		}
		if f.featuresEntry != "" {
			features.Info.Features[f.name] = json.RawMessage(f.featuresEntry)
		}
	}
	if len(geo.Columns) > 0 && geo.Columns[geo.Primary] == nil {
		geo.Primary = slices.Min(slices.Collect(maps.Keys(geo.Columns)))
	}
	oldGeo, oldFeatures := parseColumnEntries(pairs)
	update(geoKey, oldGeo.Columns, geo.Columns, geo)
	update(featuresKey, oldFeatures.Info.Features, features.Info.Features, features)
	return pairs
}

// withoutMissingCovering returns a geoEntry that does not refer to a column of bounding boxes which the schema lacks.
func (s *tableSchema) withoutMissingCovering(entry string) json.RawMessage {
	var parsed struct {
		Covering struct{ Bbox struct{ Xmin []string } }
	}
	_ = json.Unmarshal([]byte(entry), &parsed) // Any other form refers to no column.
	if path := parsed.Covering.Bbox.Xmin; len(path) == 0 || s.root.child(path[0], 0) != nil {
		return json.RawMessage(entry)
	}
	members := membersOf(entry)
	delete(members, "covering")
	return marshalVerbatim(members)
}

func membersOf(object string) jsonObject {
	members := jsonObject{}
	_ = json.Unmarshal([]byte(object), &members) // Any other value has no members.
	return members
}

// mergeGeoEntries returns the entry for the rows of two columns that have the same meaning. It omits the summaries in
// which they differ, such as the bounding box.
func mergeGeoEntries(a, b string) string {
	if a == b {
		return a
	}
	merged, x, y := jsonObject{"geometry_types": emptyJSONList}, membersOf(a), membersOf(b)
	for key, value := range x {
		if bytes.Equal(value, y[key]) || key == "crs" && y[key] != nil { // Writers spell one system differently.
			merged[key] = json.RawMessage(min(string(value), string(y[key])))
		}
	}
	return string(marshalVerbatim(merged))
}

// meaning returns what the metadata of a field says that its values stand for, or "". Fields of different meanings cannot
// be merged. The text follows the name of a type in a message.
func (f *tableField) meaning() string {
	if f.geoEntry != "" {
		return geoMeaning(f.geoEntry)
	}
	if strings.Contains(f.featuresEntry, `"_type":"ClassLabel"`) {
		return " with the labels " + classLabelsIn(f.featuresEntry)
	}
	var values []string
	for _, p := range f.arrow.extension() {
		values = append(values, p.Value)
	}
	isImplied := func(name string) bool { return name == "arrow.json" || name == "arrow.uuid" || name == "geoarrow.wkb" }
	if len(values) == 0 || slices.ContainsFunc(values, isImplied) { // Parquet has a type for these.
		return ""
	}
	slices.Reverse(values) // The name sorts after the parameters.
	return " with the extension " + strings.Join(values, " ")
}

func geoMeaning(entry string) string {
	members := membersOf(entry)
	var named struct{ ID struct{ Authority, Code any } }
	var system any = "OGC:CRS84" // GeoParquet's default
	if crs := members["crs"]; json.Unmarshal(crs, &named) == nil && named.ID.Code != nil {
		system = fmt.Sprint(named.ID.Authority, ":", named.ID.Code)
	} else if crs != nil {
		_ = json.Unmarshal(crs, &system) // The entry is valid JSON.
	}
	text := fmt.Sprintf(" with GeoParquet's encoding %s, edges %s and crs %v", members["encoding"],
		cmp.Or(string(members["edges"]), `"planar"`), system)
	if members["epoch"] != nil {
		text += " at " + string(members["epoch"])
	}
	return text
}

// classLabelsIn returns the names of all ClassLabel features in an entry, however a release of datasets spells its lists.
func classLabelsIn(entry string) (labels string) {
	members := membersOf(entry)
	if string(members["_type"]) == `"ClassLabel"` {
		return string(members["names"])
	}
	var items []json.RawMessage
	_ = json.Unmarshal([]byte(entry), &items) // Any other value has no items.
	for _, key := range slices.Sorted(maps.Keys(members)) {
		items = append(items, members[key])
	}
	for _, item := range items {
		labels += classLabelsIn(string(item))
	}
	return labels
}
