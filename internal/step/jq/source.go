package jq

// This file gives jq filters access to the origin of a line: the builtin input_filename and the variable $meta. A
// filter runs on a Machine, one input line at a time. Normally it runs in weir's own compiled form, in which a Value is
// JSON text, and otherwise in the gojq interpreter. Both can use input_filename and $meta.

import (
	"strings"

	"github.com/itchyny/gojq"
)

// metaFuncName is the internal function whose output is bound to $meta.
const metaFuncName = "_meta_"

// A LineSource describes where a Machine's current input line came from.
type LineSource interface {
	// Filename returns the name of the file that the line came from, or "".
	Filename() string
	// AppendMeta appends the value of $meta, a JSON object.
	AppendMeta(dst []byte) []byte
}

// SourceUsage records whether filters use input_filename and $meta.
type SourceUsage struct{ Filename, Meta bool }

// SourceUsage reports which information the filters of p need from their LineSource.
func (p *Program) SourceUsage() (u SourceUsage) {
	for _, f := range p.filters {
		redefined := false
		called := false
		// f.fallback is the filter's form for gojq, which holds its syntax tree.
		walkSyntax(f.fallback.query, func(node any) {
			switch node := node.(type) {
			case *gojq.FuncDef:
				redefined = redefined || node.Name == "input_filename"
			case *gojq.Func:
				called = called || node.Name == "input_filename"
				u.Meta = u.Meta || node.Name == metaFuncName
			}
		})
		u.Filename = u.Filename || called && !redefined
	}
	return u
}

// SetSource sets the LineSource of m. Without one, input_filename and $meta are null.
func (m *Machine) SetSource(s LineSource) { m.lineSource = s }

// resolveNames checks that all names in a filter are defined. If the filter uses $meta without binding it,
// resolveNames returns the filter with the binding added.
func resolveNames(q *gojq.Query) (*gojq.Query, error) {
	declareStub := func(name string) gojq.CompilerOption {
		return gojq.WithFunction(name, 0, 0, func(v any, _ []any) any { return v })
	}
	options := []gojq.CompilerOption{declareStub("keys_unsorted"), declareStub("input_filename")}
	if _, err := gojq.Compile(q, options...); err == nil {
		return q, nil
	}
	if _, err := gojq.Compile(q, append(options, gojq.WithVariables([]string{"$meta"}))...); err != nil {
		return nil, err
	}
	// Build the query `_meta_ as $meta | (q)`.
	bound := binaryQuery(callQuery(metaFuncName), gojq.OpPipe, parenQuery(q))
	bound.Patterns = []*gojq.Pattern{{Name: "$meta"}}
	return bound, nil
}

// inputFilename implements input_filename for compiled filters.
func inputFilename(m *Machine, _ Value) Value {
	if name, ok := m.filename().(string); ok {
		start := len(m.scratch)
		m.scratch = appendQuoted(m.scratch, name)
		return m.finishValue(start, 0) // wraps the text written since start in a Value, with no flags set
	}
	return nullValue
}

// filename implements input_filename for gojq. It returns a string or nil.
func (m *Machine) filename() any {
	if m.lineSource != nil {
		if name := m.lineSource.Filename(); name != "" {
			return strings.ToValidUTF8(name, "\uFFFD")
		}
	}
	return nil
}

// metaBuiltin returns the value of $meta. Like all computed values, it is written to the Machine's scratch buffer, but
// regardless of that buffer's size limit: metaBuiltin runs at the start of a filter, and the size limit of record
// headers already bounds its text.
func metaBuiltin(m *Machine, _ Value) Value {
	start := len(m.scratch)
	if m.lineSource != nil {
		m.scratch = m.lineSource.AppendMeta(m.scratch)
	}
	if !isJSON(m.scratch[start:]) {
		return nullValue
	}
	// The text comes from the caller, so it may have whitespace and unnecessary escapes.
	return Value{m.scratch[start:], flagWhitespace | flagExtraEscapes}
}
