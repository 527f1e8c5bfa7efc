package parquet

// This file deals with the columns of Parquet files that exist before a sink starts. If the pipeline file declares the
// sink's `columns`, the sink converts an existing file to those before it adds rows. Otherwise the sink adopts the
// columns of the existing file.
//
// A fileEncoding holds the columns with which a sink writes JSON lines as Parquet. They form a tree of coltype.Fields, whose
// root is nil until the columns are known. HasColumn and SchemaOf implement connector.SeriesEncoding, which lets a sink
// continue the sequence of files that an earlier run has written.

import (
	"encoding/json"
	"io"
	"reflect"
	"slices"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
)

// HasColumn reports whether the sink writes a top-level column of that name.
func (e *fileEncoding) HasColumn(column string) bool {
	return e.root != nil && slices.ContainsFunc(e.root.Fields, func(f *coltype.Field) bool { return f.Name == column })
}

// SchemaOf returns the columns of an existing file as a JSON-encoded coltype.Field, or nil if the file has no rows.
func (e *fileEncoding) SchemaOf(_ string, file *io.SectionReader) ([]byte, error) {
	meta, _, err := pqfile.ReadFooter[pqfile.Footer](file, file.Size())
	if err != nil || meta.NumRows == 0 {
		return nil, err
	}
	root, err := pqfile.TypeOfFile(meta.Schema)
	switch {
	case err != nil:
		return nil, err
	case e.writesTypesOf(root): // The sink's own schema has more than a file can tell, such as the origins of the types.
		return e.schemaJSON, nil
	}
	root.AdoptShapes("", pqslice.TraitsByPath(meta.Schema, meta.KeyValues))
	return json.Marshal(root)
}

// writesTypesOf reports whether the sink's files have the same columns as a file for which TypeOfFile returned root.
func (e *fileEncoding) writesTypesOf(root *coltype.Field) bool {
	own, err := pqfile.TypeOfFile(e.schema)
	return err == nil && reflect.DeepEqual(own, root)
}
