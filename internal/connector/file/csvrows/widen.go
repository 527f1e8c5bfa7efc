package csvrows

import (
	"bytes"
	"maps"
	"slices"

	"weir/internal/connector"
	"weir/internal/record/docbuffer"
)

// AllowWidening implements connector.WideningEncoding.
func (e *Encoding) AllowWidening() {}

// Widened implements connector.WideningEncoding.
func (e *Encoding) Widened(line []byte, _ *docbuffer.Set) (connector.WideningEncoding, error) {
	wider := New(nil)
	wider.Separator, wider.KeepsLines, wider.KeepFormulas, wider.OnFormulaEscaped = e.Separator, e.KeepsLines, e.KeepFormulas, e.OnFormulaEscaped
	wider.columnNames, wider.jsonKeys, wider.indexByName = slices.Clip(e.columnNames), slices.Clip(e.jsonKeys), maps.Clone(e.indexByName)
	wider.InferSchema([][]byte{line}, nil)
	return wider, wider.NewRowBuffer().Add(line, nil)
}

// FinishTogether implements connector.WideningEncoding.
func (e *Encoding) FinishTogether(buffers []connector.RowBuffer) (text []byte, _ error) {
	for _, buffer := range buffers {
		rows := buffer.(*rowBuffer)
		padder := e.NewPadder(len(rows.encoding.columnNames))
		for line := range bytes.Lines(rows.text) {
			text = padder.AppendLine(text, line)
		}
	}
	return text, nil
}

// A Padder adds empty cells to the rows that a Encoding with fewer columns has written.
type Padder struct {
	rowEnd     []byte
	isInQuotes bool
}

// NewPadder returns a Padder for rows with oldColumns columns.
func (e *Encoding) NewPadder(oldColumns int) *Padder {
	return &Padder{rowEnd: append(bytes.Repeat([]byte{e.Separator}, len(e.columnNames)-oldColumns), '\n')}
}

// AppendLine appends the next line of the text, which includes its newline.
func (p *Padder) AppendLine(dst, line []byte) []byte {
	p.isInQuotes = p.isInQuotes != (bytes.Count(line, []byte{'"'})%2 == 1)
	if row, isComplete := bytes.CutSuffix(line, []byte{'\n'}); isComplete && !p.isInQuotes {
		return append(append(dst, row...), p.rowEnd...)
	}
	return append(dst, line...)
}

// IsInQuotes reports whether the last line has ended within a cell, so that the next one continues its row.
func (p *Padder) IsInQuotes() bool { return p.isInQuotes }
