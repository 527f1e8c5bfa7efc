package write

import (
	"slices"

	"weir/internal/record/docbuffer"
)

// textRowBuffer is the row buffer for plain text. It stores lines unchanged.
type textRowBuffer struct{ text []byte }

func (r *textRowBuffer) Add(line []byte, _ *docbuffer.Set) error {
	r.reserve(len(line) + 1)
	r.text = append(append(r.text, line...), '\n')
	return nil
}

// reserve doubles the buffer if it is too small. append alone grows it by only a quarter, and so would copy more often.
func (r *textRowBuffer) reserve(bytes int) {
	if len(r.text)+bytes > cap(r.text) {
		r.text = slices.Grow(r.text, len(r.text)+bytes)
	}
}

func (r *textRowBuffer) reuse(buf []byte)        { r.text = buf[:0] }
func (r *textRowBuffer) Size() int               { return len(r.text) }
func (r *textRowBuffer) Finish() ([]byte, error) { return r.text, nil }
