package step

// In a step, the bytes and arrays of a document are references (package docbuffer), which are strings to a filter. A step therefore
// gets JSON in each field whose value it may look at. It passes the other fields on, and the data path attaches their buffers.

import (
	"bytes"
	"slices"
	"strconv"

	"weir/internal/expr/jq"
	"weir/internal/record/docbuffer"
)

// inspectedFields returns which top-level fields of a line a step may look at. It returns nil if that may be any.
func inspectedFields(s *Settings) func(name string) bool {
	var names []string
	isKnown := false
	switch k := kindOf(s); {
	case s.JQ != "":
		names, isKnown = jq.InspectedFields(s.JQ)
	case s.Aggregate != nil:
		usage := k.fieldsRead(s)
		names, isKnown = usage.Fields, usage.Known && !usage.Passes
	case k.filters != nil:
		if p, err := jq.Compile(k.filters(s)...); err == nil {
			usage := p.Reads()
			names, isKnown = usage.Fields, usage.Known && !usage.Passes
		}
	}
	if !isKnown {
		return nil
	}
	return func(name string) bool { return slices.Contains(names, name) }
}

// TakesBuffers implements docbuffer.Consumer. A Go function, and a parser of entire lines, get text.
func (s *stepHandler) TakesBuffers() bool { return s.cfg.traits.ReadsJSON && s.cfg.Func == nil }

// withInspectedText returns a line of the current record as the step's processor must get it.
func (w *worker) withInspectedText(line []byte) ([]byte, error) {
	if w.lineAsText = nil; w.record.Buffers == nil || w.forwardsOnly {
		return line, nil
	}
	text, err := docbuffer.AppendTextOfFields(nil, line, w.record.Buffers, w.cfg.inspects())
	if err == nil && !slices.Equal(text, line) {
		w.lineWithBuffers, w.lineAsText, w.lineUnmodified = line, text, false
	}
	return text, err
}

// restoreBuffers rewrites the output lines that follow the first start bytes of text. A field that the step has only read gets its
// references back, or a merge would take its lists for a change. A typed value does so at any depth, and under the name to which
// a filter has copied it.
func (w *worker) restoreBuffers(text []byte, start int) []byte {
	outputs, text := bytes.Clone(text[start:]), text[:start]
	for output := range bytes.Lines(outputs) {
		if line, _ := bytes.CutSuffix(output, newline); bytes.Equal(line, w.lineAsText) {
			text = append(append(text, w.lineWithBuffers...), output[len(line):]...)
			continue
		}
		output = docbuffer.AppendRestored(nil, output, w.lineAsText, w.lineWithBuffers)
		if !w.cfg.Raw { // Raw output is no JSON.
			output = w.record.Buffers.RestoreTypes(output, w.lineWithBuffers, w.cfg.copies())
		}
		text = append(text, output...)
	}
	return text
}

// GivesAtMostOneLine reports whether a role with these topology.Role.Settings is a step that never has several outputs for a line.
func GivesAtMostOneLine(settings map[string]string) bool {
	if filter, err := strconv.Unquote(settings["jq"]); err == nil {
		return jq.HasAtMostOneOutput(filter)
	}
	return slices.ContainsFunc([]string{"route", "lookup", "dedupe", "parse"}, func(key string) bool { return settings[key] != "" })
}
