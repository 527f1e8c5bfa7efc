package parquet

// This file implements connector.WideningEncoding. Rows that were written with narrower columns are converted by Join.

import (
	"bytes"
	"io"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/record/docbuffer"
)

// AllowWidening implements connector.WideningEncoding.
func (e *fileEncoding) AllowWidening() { e.mayWiden = true }

// Widened implements connector.WideningEncoding.
func (e *fileEncoding) Widened(line []byte, buffers *docbuffer.Set) connector.WideningEncoding {
	wider := &fileEncoding{usesInputTypes: e.usesInputTypes, overrides: e.overrides, mayWiden: true}
	wider.setSchema(coltype.Widen(e.root, line, buffers))
	if !wider.root.IsValid(0) || wider.NewRowBuffer().Add(line, buffers) != nil {
		return nil
	}
	return wider
}

// FinishTogether implements connector.WideningEncoding.
func (e *fileEncoding) FinishTogether(buffers []connector.RowBuffer) ([]byte, error) {
	var files []*io.SectionReader
	for _, rows := range buffers {
		file, err := rows.Finish()
		if err != nil {
			return nil, err
		}
		files = append(files, pqfile.SectionOf(file))
	}
	var joined bytes.Buffer
	err := e.Join(&joined, files)
	return joined.Bytes(), err
}
