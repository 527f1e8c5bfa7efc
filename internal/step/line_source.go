package step

// This file tracks where a line comes from: its file and its line number or, if a tap read it from a broker such as Kafka,
// its message. "Source" in this file means that origin. Dead letters report it, and jq filters can read it through $meta
// and input_filename.

import (
	"slices"
	"strings"

	"weir/internal/base/jsonl"
	"weir/internal/expr/jq"
	"weir/internal/record/brokermsg"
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
	// w.dest receives the step's outputs, and also knows the input records. Its method At returns the header that says which
	// file and line numbers a record's lines came from.
	w.numbering.parse(w.dest.At(w.recordIndex))
	// Outputs carry no line numbers if the record is an entire file, or if cfg.Unnumbered turns them off. Nor do the outputs of
	// an aggregate, the only step that has a combiner, because each of them summarizes many lines.
	w.tracksLineNumbers = w.numbering.first > 0 && !w.isWholeFile && !w.cfg.Unnumbered && w.combiner == nil
	header := w.record.Header[brokermsg.HeaderMessages]
	if header == "" {
		w.messages = brokermsg.LineIndex{}
		return
	}
	w.messages.Parse(header, int(stream.Lines(w.record.Body)))
	// A record may hold several messages, and the header then says which lines belong to which. If the step drops or adds
	// lines, that header must be rewritten. For that purpose, track each line's number within the record instead of its
	// number in a file.
	if w.messages.IsPerLine() {
		w.numbering.parse("1") // consecutive numbers, starting at 1
		w.tracksLineNumbers = w.combiner == nil
	}
}

// Filename implements jq.LineSource, and returns the value of input_filename. A tap puts the name in the header
// brokermsg.HeaderFile only if it knew at start-up that a filter needs it. Otherwise Filename uses the name that came with
// the line numbers or, failing that, the header "path", which holds the path of a file or of an HTTP request.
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

// isEntireMessage reports whether the current line is all the text of its request or broker message.
func (w *worker) isEntireMessage(line []byte) bool {
	if w.messages.IsPerLine() {
		return w.messages.IsAlone(w.lineIndex)
	}
	return len(jsonl.Trim(line)) == len(jsonl.Trim(w.record.Body))
}
