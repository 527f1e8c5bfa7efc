package lookup

import (
	"bytes"
	"slices"

	"weir/internal/base/colname"
	"weir/internal/base/fieldpath"
	"weir/internal/base/rawjson"
	"weir/internal/expr/jq"
)

// keyFields names the fields of a row that the key filter reads. A row may spell them in another letter case.
type keyFields []string

// keyFieldsOf includes the fields that an upsert stores, so that the key never takes a column away from that sink.
func keyFieldsOf(s *Spec, key *jq.Program) keyFields {
	names := key.Reads().Fields
	if s.upserted != nil {
		for _, field := range *s.upserted {
			names = append(names, field.Path)
		}
	}
	return names
}

// respell returns a row in which the fields have the pipeline's spelling. The error continues a sentence about the row.
func (names keyFields) respell(row []byte) ([]byte, error) {
	if !names.mayRespell(row) {
		return row, nil
	}
	var columns []string
	var values [][]byte
	for name, value := range fieldpath.Members(row) {
		columns, values = append(columns, string(name)), append(values, value)
	}
	respelled, err := colname.Respell(columns, names)
	if err != nil || slices.Equal(respelled, columns) {
		return row, err
	}
	out, separator := make([]byte, 0, len(row)), byte('{')
	for i, name := range respelled {
		out = append(rawjson.Normal.AppendQuoted(append(out, separator), []byte(name)), ':')
		out, separator = append(out, values[i]...), ','
	}
	return append(out, '}'), nil
}

// mayRespell spares most rows the allocations of respell.
func (names keyFields) mayRespell(row []byte) bool {
	for column := range fieldpath.Members(row) {
		for _, name := range names {
			if name != string(column) && bytes.EqualFold([]byte(name), column) {
				return true
			}
		}
	}
	return false
}
