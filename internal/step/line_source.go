package step

// This file tracks where a line comes from: its file, its line number and its broker message. Dead letters report
// that, and jq filters can read it through $meta and input_filename.

import (
	"slices"
	"strings"

	"weir/internal/brokermsg"
	"weir/internal/step/jq"
	"weir/stream"
)

// mayUseSource reports whether filter text may refer to $meta or input_filename. This cheap check avoids compiling the
// filters of most steps.
func mayUseSource(text string) bool {
	return strings.Contains(text, "$meta") || strings.Contains(text, "input_filename")
}

// sourceUsageOf reports whether the filters use $meta or input_filename.
func sourceUsageOf(filters ...string) jq.SourceUsage {
	if slices.ContainsFunc(filters, mayUseSource) {
		if p, err := jq.Compile(filters...); err == nil {
			return p.SourceUsage()
		}
	}
	return jq.SourceUsage{}
}

// loadLineSource decodes the line numbers and the broker message metadata of the record that w is processing. In this
// package, a worker is what runs a built-in step over the lines of one record at a time.
func (w *worker) loadLineSource() {
	// At returns the header that says which file and line numbers the record's lines came from.
	w.numbering.parse(w.dest.At(w.recordIndex))
	// Outputs carry no line numbers if the record is an entire file, if the config turns them off (Unnumbered), or if they
	// are the partial results of an aggregate (combiner).
	w.tracksLineNumbers = w.numbering.first > 0 && !w.isWholeFile && !w.cfg.Unnumbered && w.combiner == nil
	header := w.record.Header[brokermsg.HeaderMessages]
	if header == "" {
		w.messages = brokermsg.LineIndex{}
		return
	}
	w.messages.Parse(header, int(stream.Lines(w.record.Body)))
	// If the metadata is per line, number the lines within the record instead, so that each output line can be mapped
	// back to its message.
	if w.messages.IsPerLine() {
		w.numbering.parse("1") // consecutive numbers, starting at 1
		w.tracksLineNumbers = w.combiner == nil
	}
}

// Filename implements jq.LineSource, and returns the value of input_filename. A tap sets brokermsg.HeaderFile only if it knew
// at start-up that a filter needs the name, so other headers serve as a fallback.
func (w *worker) Filename() string {
	name := w.record.Header[brokermsg.HeaderFile]
	if name == "" && w.numbering.first > 0 {
		name = w.numbering.file
	}
	if name == "" {
		name = w.record.Header["path"]
	}
	return name
}

// AppendMeta implements jq.LineSource. It appends the value of $meta: the metadata of the current line's broker message.
func (w *worker) AppendMeta(dst []byte) []byte {
	return w.messages.AppendMeta(dst, w.lineIndex, w.record.Key, w.record.Header)
}
