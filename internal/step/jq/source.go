package jq

// What a filter knows of a line beside its text: input_filename and $meta.

import (
	"strings"

	"github.com/itchyny/gojq"
)

// metaName is the function whose output a filter has as $meta.
const metaName = "_meta_"

// A Source says where the line comes from that a Machine has loaded.
type Source interface {
	// Filename returns the name of the line's file, or "".
	Filename() string
	// AppendMeta appends a JSON object.
	AppendMeta(dst []byte) []byte
}

// Uses says what filters ask of their Source.
type Uses struct{ Filename, Meta bool }

// Uses returns what the filters of p ask of their Source.
func (p *Program) Uses() (u Uses) {
	for _, f := range p.filters {
		defined := false
		called := false
		walk(f.whole.query, func(node any) {
			switch node := node.(type) {
			case *gojq.FuncDef:
				defined = defined || node.Name == "input_filename"
			case *gojq.Func:
				called = called || node.Name == "input_filename"
				u.Meta = u.Meta || node.Name == metaName
			}
		})
		u.Filename = u.Filename || called && !defined
	}
	return u
}

// SetSource gives m its Source. Without one, input_filename and $meta are null.
func (m *Machine) SetSource(s Source) { m.source = s }

// resolve checks that all names of a filter are defined. If the filter uses $meta without binding it, resolve adds the binding.
func resolve(q *gojq.Query) (*gojq.Query, error) {
	known := func(name string) gojq.CompilerOption {
		return gojq.WithFunction(name, 0, 0, func(v any, _ []any) any { return v })
	}
	options := []gojq.CompilerOption{known("keys_unsorted"), known("input_filename")}
	if _, err := gojq.Compile(q, options...); err == nil {
		return q, nil
	}
	if _, err := gojq.Compile(q, append(options, gojq.WithVariables([]string{"$meta"}))...); err != nil {
		return nil, err
	}
	bound := infix(calling(metaName), gojq.OpPipe, parenthesized(q))
	bound.Patterns = []*gojq.Pattern{{Name: "$meta"}}
	return bound, nil
}

func inputFilename(m *Machine, _ Value) Value {
	if name, ok := m.filename().(string); ok {
		start := len(m.scratch)
		m.scratch = appendQuoted(m.scratch, name)
		return m.made(start, 0)
	}
	return null
}

// filename is input_filename for gojq.
func (m *Machine) filename() any {
	if m.source != nil {
		if name := m.source.Filename(); name != "" {
			return strings.ToValidUTF8(name, "\uFFFD")
		}
	}
	return nil
}

// meta runs at the start of a filter, so its text needs no limit beside that of headers.
func meta(m *Machine, _ Value) Value {
	start := len(m.scratch)
	if m.source != nil {
		m.scratch = m.source.AppendMeta(m.scratch)
	}
	if !isJSON(m.scratch[start:]) {
		return null
	}
	return Value{m.scratch[start:], spaced | escaped}
}
