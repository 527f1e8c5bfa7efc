package parquet

// This file deals with the columns of Parquet files that exist before a sink starts. If the pipeline file declares the
// sink's `columns`, the sink converts an existing file to those before it adds rows. Otherwise the sink adopts the
// columns of the existing file.
//
// A fileEncoding holds the columns with which a sink writes JSON lines as Parquet. They form a tree of coltype.Fields, whose
// root is nil until the columns are known. HasColumn and SchemaOf implement connector.SeriesEncoding, which lets a sink
// continue the sequence of files that an earlier run has written.

import (
	"bufio"
	"encoding/json"
	"io"
	"iter"
	"reflect"
	"slices"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/connector/text"
)

// convertedRowGroupBytes is the size of the row groups in a converted file, before compression.
const convertedRowGroupBytes = 16 << 20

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

// convertFile rewrites an existing file, whose columns are oldSchema, so that it has the sink's declared columns. It
// decodes the rows to JSON lines and encodes them again. Only one row group is in memory at a time: each is yielded as a
// complete Parquet file, and the caller joins those. convertFile fails rather than lose a value.
func (e *fileEncoding) convertFile(file *io.SectionReader, oldSchema []format.SchemaElement) iter.Seq2[*io.SectionReader, error] {
	return func(yield func(*io.SectionReader, error) bool) {
		old, err := pqfile.TypeOfFile(oldSchema)
		if err == nil && e.root.FindMissingField(old) != "" {
			err = text.BadDataErrorf("the Parquet file has the column %.60q: add that to columns, or move the file away", e.root.FindMissingField(old))
		}
		if err != nil {
			yield(nil, err)
			return
		}
		lines := bufio.NewReader(NewReader(Input{File: file, Name: "the file", Size: file.Size()}))
		for more := true; more; {
			var converted []byte
			converted, more, err = e.convertNextRowGroup(lines)
			if !yield(pqfile.SectionOf(converted), err) || err != nil {
				return
			}
		}
	}
}

// convertNextRowGroup encodes the next lines as a file with one row group, and reports whether more lines may follow.
func (e *fileEncoding) convertNextRowGroup(lines *bufio.Reader) (file []byte, more bool, _ error) {
	rows := &rowBuffer{fileEncoding: e, readsParquet: true}
	for rows.Size() < convertedRowGroupBytes {
		line, err := lines.ReadBytes('\n')
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, false, err
		}
		err = rows.Add(line, nil)
		if err != nil {
			return nil, false, text.BadDataErrorf("in a row that it has, %w", err)
		}
	}
	more = rows.Size() >= convertedRowGroupBytes
	file, err := rows.Finish()
	return file, more, err
}
