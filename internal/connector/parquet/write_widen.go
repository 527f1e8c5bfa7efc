package parquet

// This file implements connector.WideningEncoding. Rows that were written with narrower columns are converted by Join.

import (
	"bytes"
	"errors"
	"io"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/record/docbuffer"
)

// AllowWidening implements connector.WideningEncoding.
func (e *fileEncoding) AllowWidening() { e.mayWiden = true }

// ShareColumns implements connector.SharingEncoding.
func (e *fileEncoding) ShareColumns() { e.sharesColumns = true }

// Widened implements connector.WideningEncoding.
func (e *fileEncoding) Widened(line []byte, buffers *docbuffer.Set) (connector.WideningEncoding, error) {
	widening, wider := coltype.NewWidening(line, buffers), e
	for { // Each round widens a field, of which the line has only so many.
		err := connector.NewValidator(wider).Add(line, buffers)
		if err == nil {
			return wider, nil
		}
		misfit, isMisfit := errors.AsType[misfitError](err)
		if !isMisfit {
			return nil, err
		}
		root := widening.Apply(wider.root, misfit.field)
		if root == wider.root || !root.IsValid(0) {
			return nil, err
		}
		wider = &fileEncoding{usesInputTypes: e.usesInputTypes, overrides: e.overrides, mayWiden: true}
		wider.setSchema(root)
	}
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
