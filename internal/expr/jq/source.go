package jq

// This file gives jq filters access to the origin of a line: the builtin input_filename and the variable $meta.
//
// A Machine runs filters on one input line at a time. It first tries the filter's compiled form: Go closures that work
// directly on JSON text. A Value is a piece of such text, and new Values are built in the Machine's scratch buffer. For
// errors and unusual cases, the Machine falls back to the gojq interpreter. Both can use input_filename and $meta.

import (
	"strings"

	"github.com/itchyny/gojq"
)

// metaFuncName is the name of a jq function that weir defines for its own use. Its output is the value of $meta.
const metaFuncName = "_meta_"

// A LineSource describes where a Machine's current input line came from.
type LineSource interface {
	// Filename returns the name of the file that the line came from, or "".
	Filename() string
	// AppendMeta appends the value of $meta, a JSON object.
	AppendMeta(dst []byte) []byte
}

// SourceUsage records whether filters use input_filename and $meta.
type SourceUsage struct {
	Filename, Meta bool
	// NamesBesideMeta has, for each filter that uses $meta, its field names and string literals. They include the names of
	// the headers that it reads, unless it computes them.
	NamesBesideMeta [][]string
}

// SourceUsage reports which information the filters of p need from their LineSource.
func (p *Program) SourceUsage() (u SourceUsage) {
	for _, f := range p.filters {
		redefined := false
		called, usesMeta := false, false
		var names []string
		// Search the filter's syntax tree, which is kept in f.fallback for the interpreter.
		walkSyntax(f.fallback.query, func(node any) {
			switch node := node.(type) {
			case *gojq.FuncDef:
				redefined = redefined || node.Name == "input_filename"
			case *gojq.Func:
				called = called || node.Name == "input_filename"
				usesMeta = usesMeta || node.Name == metaFuncName
			case *gojq.Index:
				names = append(names, node.Name)
			case *gojq.String:
				names = append(names, node.Str)
			}
		})
		if usesMeta {
			u.Meta, u.NamesBesideMeta = true, append(u.NamesBesideMeta, names)
		}
		u.Filename = u.Filename || called && !redefined
	}
	return u
}

// SetSource sets the LineSource of m. Without one, input_filename and $meta are null.
func (m *Machine) SetSource(s LineSource) { m.lineSource = s }

// resolveNames returns q in a form in which all names are defined, or an error if there is none. The only name that it
// can supply is $meta: if q uses that variable without binding it, the result is q with the binding added.
func resolveNames(q *gojq.Query) (*gojq.Query, error) {
	// gojq lacks two builtins that weir provides. The query is compiled here only to check its names, so stubs will do.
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
	if name, ok := m.gojqInputFilename().(string); ok {
		start := len(m.scratch)
		m.scratch = appendQuoted(m.scratch, name)
		return m.finishValue(start, 0) // wraps the text written since start in a Value, with no flags set
	}
	return nullValue
}

// gojqInputFilename implements input_filename for gojq. It returns a string or nil.
func (m *Machine) gojqInputFilename() any {
	if m.lineSource != nil {
		if name := m.lineSource.Filename(); name != "" {
			return strings.ToValidUTF8(name, "\uFFFD")
		}
	}
	return nil
}

// metaBuiltin returns the value of $meta. It writes that to the scratch buffer without checking the buffer's size limit.
// That is safe because it runs at the start of a filter, and because the text is built from the record's headers, whose
// size is limited.
func metaBuiltin(m *Machine, _ Value) Value {
	start := len(m.scratch)
	if m.lineSource != nil {
		m.scratch = m.lineSource.AppendMeta(m.scratch)
	}
	if !isJSON(m.scratch[start:]) {
		return nullValue
	}
	// The text comes from the LineSource, so it may have whitespace and unnecessary escapes.
	return Value{m.scratch[start:], flagWhitespace | flagExtraEscapes}
}
