package pqslice

// pandas stores a JSON object in the footer, from which it restores the index of a frame, and types such as nullable
// integers. This file keeps that object true when rows or columns change.

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
)

const pandasKey = "pandas"

// pandasMetadata has the members of the object, except for "columns", whose entries are in tableField.pandasEntry.
type pandasMetadata map[string]json.RawMessage

var emptyJSONList = json.RawMessage("[]")

// rangeIndex is an entry of "index_columns" for an index that is not stored in a column. Any other entry is a column's name.
type rangeIndex struct {
	Kind  string          `json:"kind"`
	Name  json.RawMessage `json:"name"`
	Start int64           `json:"start"`
	Stop  int64           `json:"stop"`
	Step  int64           `json:"step"`
}

func (r rangeIndex) length() int64 {
	if r.Step == 0 {
		return 0
	}
	return (r.Stop - r.Start + r.Step - int64(cmp.Compare(r.Step, 0))) / r.Step
}

// nameFor returns the name of the index, or "" if it has none or does not describe that many rows.
func (r rangeIndex) nameFor(rows int64) (name string) {
	if r.length() == rows {
		_ = json.Unmarshal(r.Name, &name) // Only a string is a name.
	}
	return name
}

func (s *tableSchema) adoptPandasMetadata(text string) {
	var members pandasMetadata
	var entries []json.RawMessage
	if json.Unmarshal([]byte(text), &members) != nil || json.Unmarshal(members["columns"], &entries) != nil {
		return
	}
	for i, entry := range entries {
		var names struct {
			Name      any     `json:"name"`
			FieldName *string `json:"field_name"` // Early releases of pyarrow omit it.
		}
		var compact bytes.Buffer
		if json.Unmarshal(entry, &names) != nil || json.Compact(&compact, entry) != nil {
			continue
		}
		name, _ := names.Name.(string)
		if names.FieldName != nil {
			name = *names.FieldName
		}
		if f := s.root.child(name, i); f != nil {
			f.pandasEntry = compact.String()
		}
	}
	delete(members, "columns")
	for key, value := range members {
		members[key] = marshalVerbatim(value) // Equal values must have equal text.
	}
	s.pandas = members
}

// marshalVerbatim returns compact JSON, in which the strings of a json.RawMessage are spelled as they were.
func marshalVerbatim(value any) json.RawMessage {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value) // All values come from valid JSON.
	return bytes.TrimSpace(text.Bytes())
}

// rangeIndex returns the index of the frame, if that is a range.
func (m pandasMetadata) rangeIndex() (_ rangeIndex, ok bool) {
	var indexes []rangeIndex
	if json.Unmarshal(m["index_columns"], &indexes) != nil || len(indexes) != 1 || indexes[0].Kind != "range" {
		return rangeIndex{}, false
	}
	return indexes[0], true
}

func (m pandasMetadata) with(key string, value json.RawMessage) pandasMetadata {
	changed := maps.Clone(m)
	changed[key] = value
	return changed
}

// forRows returns the metadata for some of the rows of a file with fileRows rows.
func (m pandasMetadata) forRows(first, rows, fileRows int64) pandasMetadata {
	index, ok := m.rangeIndex()
	if !ok {
		return m
	}
	if index.length() != fileRows {
		index = rangeIndex{Kind: index.Kind, Step: 1} // pandas ignores a range of the wrong length.
	}
	index.Start += first * index.Step
	index.Stop = index.Start + rows*index.Step
	return m.with("index_columns", marshalVerbatim([]rangeIndex{index}))
}

// withoutRangeIndex returns the metadata for a file that holds the rows of any number of frames, in any order.
func (m pandasMetadata) withoutRangeIndex() pandasMetadata {
	if _, ok := m.rangeIndex(); ok {
		return m.with("index_columns", emptyJSONList)
	}
	return m
}

// storeNamedIndex adds a column for a range that has a name, such as consecutive IDs. pandas stores those only in its metadata,
// which cannot describe the rows of several slices, or what a filter leaves. The result reports whether it has added one.
func (p *tablePart) storeNamedIndex(index rangeIndex) bool {
	name := index.nameFor(p.rows)
	if name == "" || p.rows == 0 || p.schema.root.child(name, 0) != nil {
		return false
	}
	column := newPrimitiveField(name, valueType{kind: coltype.KindBigint})
	column.pandasEntry = fmt.Sprintf(`{"name":%s,"field_name":%[1]s,"pandas_type":"int64","numpy_type":"int64","metadata":null}`, index.Name)
	b := newChunkBuilder(column.asOnlyLeaf(), math.MaxInt64)
	for row := range p.rows {
		b.defs, b.plain = append(b.defs, 1), binary.LittleEndian.AppendUint64(b.plain, uint64(index.Start+row*index.Step))
		if len(b.plain) >= targetPageBytes {
			b.flushPage()
		}
	}
	column.chunkIndex, p.chunks = len(p.chunks), append(slices.Clip(p.chunks), b.finish())
	p.schema = p.schema.withColumns(append(slices.Clip(p.schema.root.children), column))
	p.schema.pandas = p.schema.pandas.with("index_columns", marshalVerbatim([]string{name}))
	return true
}

// mergePandasMetadata returns the members that are true of both frames.
func mergePandasMetadata(a, b pandasMetadata) pandasMetadata {
	if a == nil && b == nil {
		return nil
	}
	merged := pandasMetadata{"index_columns": emptyJSONList, "column_indexes": emptyJSONList}
	for key, value := range a {
		if bytes.Equal(value, b[key]) {
			merged[key] = value
		}
	}
	return merged
}

func (s *tableSchema) encodePandasMetadata() string {
	entries := []json.RawMessage{}
	for _, f := range s.root.children {
		if f.pandasEntry != "" {
			entries = append(entries, json.RawMessage(f.pandasEntry))
		}
	}
	members := s.pandas.with("columns", marshalVerbatim(entries))
	if len(entries) < len(s.root.children) { // The labels of the other columns may have a type that does not fit these.
		members["column_indexes"] = emptyJSONList
	}
	var indexColumns []string
	_ = json.Unmarshal(members["index_columns"], &indexColumns) // A range leaves an empty name.
	for _, name := range indexColumns {
		if f := s.root.child(name, 0); name != "" && (f == nil || f.pandasEntry == "") {
			members["index_columns"] = emptyJSONList
		}
	}
	return string(marshalVerbatim(members))
}

// NamedRangeIndex returns the name, the first value and the step of the index that a footer has for pandas. The name is ""
// unless that is a range with a name.
func NamedRangeIndex(footer *pqfile.Footer) (name string, start, step int64) {
	schema := &tableSchema{root: new(tableField)}
	if i := slices.IndexFunc(footer.KeyValues, func(p pqfile.KeyValue) bool { return p.Key == pandasKey }); i >= 0 {
		schema.adoptPandasMetadata(footer.KeyValues[i].Value)
	}
	index, _ := schema.pandas.rangeIndex()
	return index.nameFor(footer.NumRows), index.Start, index.Step
}
