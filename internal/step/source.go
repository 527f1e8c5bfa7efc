package step

// Where a line comes from, for the filters that ask.

import (
	"cmp"
	"fmt"
	"strings"

	"weir/internal/base/broker"
	"weir/internal/step/aggregate"
	"weir/internal/step/jq"
	"weir/stream"
)

// Uses returns what the filters of a step, which may be nil, ask about where their lines come from.
func Uses(s *Settings) (u jq.Uses) {
	if s == nil {
		return u
	}
	text := fmt.Sprint(s.JQ, s.Lookup, s.Routes, s.Aggregate, s.window(), s.Dedupe)
	if !strings.Contains(text, "$meta") && !strings.Contains(text, "input_filename") {
		return u // This spares most steps the compiler.
	}
	if s.Aggregate != nil {
		if a, err := aggregate.Compile(*s.Aggregate); err == nil {
			u = a.Uses()
		}
		return u
	}
	filters := []string{cmp.Or(s.JQ, ".")}
	if s.Lookup != nil {
		filters = append(filters, s.Lookup.Match)
	}
	if s.Dedupe != nil {
		filters = s.Dedupe.filters()
	}
	for _, r := range s.Routes {
		filters = append(filters, r.Filter)
	}
	if p, err := jq.Compile(filters...); err == nil {
		u = p.Uses()
	}
	return u
}

// locate finds where the lines of the worker's record come from.
func (w *worker) locate() {
	w.place.parse(w.to.At(w.i))
	w.numbered = w.place.first > 0 && !w.file && !w.cfg.Unnumbered && w.combiner == nil
	header := w.record.Header[broker.HeaderMessages]
	if header == "" {
		w.messages = broker.Messages{}
		return
	}
	w.messages.Parse(header, int(stream.Lines(w.record.Body)))
	if w.messages.ByLine() { // The outputs then note the numbers that their lines have within the record.
		w.place.parse("1")
		w.numbered = w.combiner == nil
	}
}

// Filename implements jq.Source. A tap that was started before a filter asked for the name may still give it in other headers.
func (w *worker) Filename() string {
	name := w.record.Header[broker.HeaderFile]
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
