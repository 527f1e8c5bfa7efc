package csvrows

import (
	"slices"

	"weir/internal/record/docbuffer"
)

// TextBuffer is a connector.RowBuffer that stores lines unchanged. It holds encoded rows, or the lines of a sink of plain text.
type TextBuffer struct{ text []byte }

func (r *TextBuffer) Add(line []byte, _ *docbuffer.Set) error {
	r.reserve(len(line) + 1)
	r.text = append(append(r.text, line...), '\n')
	return nil
}

// reserve doubles the buffer if it is too small. append alone grows it by only a quarter, and so would copy more often.
func (r *TextBuffer) reserve(bytes int) {
	if len(r.text)+bytes > cap(r.text) {
		r.text = slices.Grow(r.text, len(r.text)+bytes)
	}
}

// Reuse gives an empty buffer the memory of buf.
func (r *TextBuffer) Reuse(buf []byte)        { r.text = buf[:0] }
func (r *TextBuffer) Size() int               { return len(r.text) }
func (r *TextBuffer) Finish() ([]byte, error) { return r.text, nil }
