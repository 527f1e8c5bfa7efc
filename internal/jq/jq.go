// Package jq runs filters in the jq language over lines of JSON.
package jq

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"github.com/itchyny/gojq"
)

// A Program is a list of compiled filters. It is safe for concurrent use.
type Program struct{ codes []*gojq.Code }

// A SyntaxError is a mistake in a filter.
type SyntaxError struct {
	Filter int    // the index of the filter among the arguments of Compile
	Offset int    // in bytes from the start of that filter
	Text   string // one sentence without a full stop
}

func (e *SyntaxError) Error() string { return e.Text }

// Compile compiles filters that will run over the same documents. Its error is a *SyntaxError.
func Compile(filters ...string) (*Program, error) {
	p := &Program{}
	for i, text := range filters {
		q, err := gojq.Parse(text)
		if e, ok := errors.AsType[*gojq.ParseError](err); ok {
			return nil, &SyntaxError{i, max(e.Offset-len(e.Token), 0), e.Error()}
		}
		code, err := gojq.Compile(q)
		if err != nil {
			return nil, &SyntaxError{i, 0, err.Error()}
		}
		p.codes = append(p.codes, code)
	}
	return p, nil
}

// A Machine runs the filters of a Program over one line at a time, in one goroutine.
type Machine struct {
	program        *Program
	outputBytesMax int
	document       any
}

// Machine returns a new Machine. A Run fails when its outputs exceed outputBytesMax.
func (p *Program) Machine(outputBytesMax int) *Machine {
	return &Machine{program: p, outputBytesMax: outputBytesMax}
}

// Load validates a line and makes it the input of the following Runs.
func (m *Machine) Load(line []byte) error {
	if !json.Valid(line) {
		return errors.New("no JSON")
	}
	d := json.NewDecoder(bytes.NewReader(line))
	d.UseNumber()
	m.document = nil
	return d.Decode(&m.document)
}

// Run returns all outputs of a filter.
func (m *Machine) Run(ctx context.Context, filter int) (outputs []Value, err error) {
	iter, size := m.program.codes[filter].RunWithContext(ctx, m.document), 0
	for v, ok := iter.Next(); ok; v, ok = iter.Next() {
		if err, ok := v.(error); ok {
			return nil, err
		}
		outputs = append(outputs, Value{v})
		if size += len(Value{v}.AppendJSON(nil)) + 1; m.outputBytesMax > 0 && size > m.outputBytesMax {
			return nil, fmt.Errorf("the output exceeds %d bytes", m.outputBytesMax)
		}
	}
	return outputs, nil
}

// A Kind is the type of a Value. Kinds are in the order in which jq sorts them.
type Kind uint8

// The kinds of values.
const (
	Null Kind = iota
	False
	True
	Number
	String
	Array
	Object
)

// String returns the name that jq's type gives.
func (k Kind) String() string {
	return [...]string{"null", "boolean", "boolean", "number", "string", "array", "object"}[k]
}

// A Value is an output of a filter.
type Value struct{ v any }

// Kind returns the type of v.
func (v Value) Kind() Kind {
	switch x := v.v.(type) {
	case nil:
		return Null
	case bool:
		if x {
			return True
		}
		return False
	case string:
		return String
	case []any:
		return Array
	case map[string]any:
		return Object
	}
	return Number
}

// Truthy reports whether v is neither null nor false.
func (v Value) Truthy() bool { return v.Kind() > False }

// AppendJSON appends v as one line of JSON.
func (v Value) AppendJSON(dst []byte) []byte {
	text, _ := gojq.Marshal(v.v)
	return append(dst, text...)
}

// AppendText appends v as jq -r prints it.
func (v Value) AppendText(dst []byte) []byte {
	if s, ok := v.v.(string); ok {
		return append(dst, s...)
	}
	return v.AppendJSON(dst)
}

// AppendKey appends canonical JSON.
func (v Value) AppendKey(dst []byte) []byte {
	if n, ok := v.v.(json.Number); ok && bytes.ContainsAny([]byte(n), ".eE") {
		f, _ := strconv.ParseFloat(string(n), 64)
		v.v = f
	}
	return v.AppendJSON(dst)
}
