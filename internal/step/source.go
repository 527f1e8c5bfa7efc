package step

// Where a line comes from, for the filters that ask.

import (
	"slices"
	"strings"

	"weir/internal/brokermsg"
	"weir/internal/step/jq"
	"weir/stream"
)

// mayUse reports whether the text of filters may ask where a line comes from. This spares most steps the compiler.
func mayUse(text string) bool {
	return strings.Contains(text, "$meta") || strings.Contains(text, "input_filename")
}

// usesOf returns what filters ask about where their lines come from.
func usesOf(filters ...string) jq.Uses {
	if slices.ContainsFunc(filters, mayUse) {
		if p, err := jq.Compile(filters...); err == nil {
			return p.Uses()
		}
	}
	return jq.Uses{}
}

// locate finds where the lines of the worker's record come from.
func (w *worker) locate() {
	w.place.parse(w.to.At(w.i))
	w.numbered = w.place.first > 0 && !w.file && !w.cfg.Unnumbered && w.combiner == nil
	header := w.record.Header[brokermsg.HeaderMessages]
	if header == "" {
		w.messages = brokermsg.LineIndex{}
		return
	}
	w.messages.Parse(header, int(stream.Lines(w.record.Body)))
	if w.messages.IsPerLine() { // The outputs then note the numbers that their lines have within the record.
		w.place.parse("1")
		w.numbered = w.combiner == nil
	}
}

// Filename implements jq.Source. A tap that was started before a filter asked for the name may still give it in other headers.
func (w *worker) Filename() string {
	name := w.record.Header[brokermsg.HeaderFile]
	if name == "" && w.place.first > 0 {
		name = w.place.file
	}
	if name == "" {
		name = w.record.Header["path"]
	}
	return name
}

// AppendMeta implements jq.Source.
func (w *worker) AppendMeta(dst []byte) []byte {
	return w.messages.AppendMeta(dst, w.index, w.record.Key, w.record.Header)
}
