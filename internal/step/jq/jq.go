// Package jq runs filters in the jq language over lines of JSON.
//
// The language is that of gojq. Its common parts are compiled to closures that work on the bytes of the line:
//
//	line -> scanner -> closures -> outputs
//	        validates,   |   |
//	        notes paths  |   a part that is not compiled: gojq runs that part on that part's input
//	                     an error or an odd case: gojq runs the whole filter again
//
// A filter reads no files and no environment. The package starts no goroutines. DESIGN.md has the reasons.
package jq

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"weir/internal/step/pattern"
)

const (
	// outputBytesDefault bounds the outputs of a Run when the caller names no limit.
	outputBytesDefault = 64 << 20
	// outputsMax is how many outputs a filter may have for one line. Each takes 32 bytes besides its text.
	outputsMax = 1_000_000
	// stackMax is how many values compiled code holds at once, 32 bytes each. Beyond it gojq, which streams, takes over.
	stackMax = 1 << 18
	// scratchBytesMax is what compiled code may write in one Run, besides four times the line. Beyond it gojq takes over.
	scratchBytesMax = 16 << 20
	// searchBytesMax is how much text compiled code may search in one Run, besides searchPerByte for each byte of the line.
	// Beyond it gojq, which has an index, takes over: a loop over $array[$i] would cost the square of the line.
	searchBytesMax, searchPerByte = 4 << 20, 64
	// variableBytesMax is how much of variables the interpreted parts may decode in one Run, besides twice the line. Beyond it gojq
	// takes over, which decodes each once.
	variableBytesMax = 1 << 10
	// keptBytesMax is the size of the buffers that a Machine keeps after a long line.
	keptBytesMax = 4 << 20
)

// A Program is a list of compiled filters. It is safe for concurrent use.
type Program struct {
	filters []filter
	root    place // the constant paths that the filters read
	places  int   // the number of places below root
	slots   int   // the number of variables and operands

	wanted []*wanted // the fields that are watched
	warner warner
}

type filter struct {
	compiled *expr // nil if gojq runs all of it
	whole    *script
	text     string
	parts    []string // as Interpreted returns them
}

// Compile compiles filters that will run over the same documents. Its error is a *SyntaxError.
func Compile(filters ...string) (*Program, error) {
	p := &Program{}
	for i, text := range filters {
		q, mistake := parse(text)
		if mistake != nil {
			mistake.Filter = i
			return nil, mistake
		}
		callEach(q)
		c := compiler{program: p, hints: newHints(text, q)}
		whole, err := newScript(q, c.hints)
		if err != nil {
			return nil, &SyntaxError{Filter: i, Text: err.Error()}
		}
		compiled := c.native(q, &p.root)
		if c.captive {
			compiled = nil
		}
		parts := []string{oneLine(text)}
		if compiled != nil {
			parts = spelled(c.parts)
		}
		p.filters = append(p.filters, filter{compiled, whole, text, parts})
	}
	return p, nil
}

// Interpreted returns the parts of the filters that are not compiled, each as one short line.
func (p *Program) Interpreted() (parts []string) {
	for _, f := range p.filters {
		for _, part := range f.parts {
			if !slices.Contains(parts, part) {
				parts = append(parts, part)
			}
		}
	}
	return parts
}

// A Machine runs the filters of a Program over one line at a time, in one goroutine.
type Machine struct {
	program        *Program
	outputBytesMax int

	source   Source
	scanner  scanner
	document Value
	codec    codec
	guard    guard
	patterns map[[2]string]*pattern.Pattern // by text and flags
	regexes  regexes
	lastTime brokenTime
	embedded *scanner // for fromjson, made at its first call

	// For warnings.
	running int       // the filter of the last Run
	texts   uint      // how often text that looks like a number was compared
	mixed   bool      // as Mixed reports it
	unseen  []*wanted // the fields that no line has had
	lacked  []bool    // by place: compiled code has read it in vain

	// Compiled code keeps its state here, so that it does not allocate.
	scratch    []byte   // the text of the values made since Load; it only grows, so they stay valid
	scratchMax int      // the length of scratch at which this Run gives up
	searchLeft int64    // the bytes that this Run may still search
	stack      []Value  // the outputs of expressions that are under way
	members    []member // the members of objects that are being changed
	ranked     []ranked // the items of arrays that are being sorted
	slots      []Value  // variables and operands
	odd        bool     // this Run met something that it leaves to gojq

	variablesLeft int       // the bytes of variables that this Run may still decode
	cursors       [4]cursor // valid until Load
}

// NewMachine returns a new Machine. A Run fails when its outputs exceed outputBytesMax; 0 means 64 MiB.
func (p *Program) NewMachine(outputBytesMax int) *Machine {
	return &Machine{
		program:        p,
		outputBytesMax: min(cmp.Or(outputBytesMax, outputBytesDefault), math.MaxInt/2),
		scanner:        scanner{spans: make([]span, p.places+1)},
		guard:          guard{growthMax: growthBytesMax},
		document:       null,
		slots:          make([]Value, p.slots),
		unseen:         slices.Clone(p.wanted),
		lacked:         make([]bool, p.places+1),
	}
}

// Load validates a line and makes a copy of it the input of the following Runs. The error is a phrase such as
// `no JSON: unexpected "x" at column 7`; after it the input is null.
func (m *Machine) Load(line []byte) (err error) {
	if cap(m.scratch) > keptBytesMax && len(m.scratch) < keptBytesMax/4 {
		m.scratch, m.stack, m.members, m.ranked = nil, nil, nil, nil
	}
	m.scratch = m.scratch[:0]
	clear(m.cursors[:])
	m.codec.forget()
	m.document, err = m.scanner.scan(line, &m.program.root)
	return err
}

// Run returns all outputs of a filter, or none and an error of one line. The slice is valid until the next Run,
// the Values until the next Load. If ctx ends a long filter, the error is ctx.Err().
func (m *Machine) Run(ctx context.Context, filter int) ([]Value, error) {
	f := &m.program.filters[filter]
	m.running = filter
	m.mixed = false
	m.guard.reset(ctx, len(m.document.text))
	m.stack, m.members, m.odd = m.stack[:0], m.members[:0], f.compiled == nil
	if !m.odd {
		m.scratchMax = len(m.scratch) + scratchBytesMax + 4*len(m.document.text)
		m.searchLeft = searchBytesMax + searchPerByte*int64(len(m.document.text))
		m.variablesLeft = variableBytesMax + 2*len(m.document.text)
		f.compiled.push(m, m.document)
	}
	if len(m.unseen) > 0 && m.document.Kind() == Object {
		m.unseen = slices.DeleteFunc(m.unseen, m.countField)
	}
	if m.guard.err != nil {
		return nil, m.guard.err
	}
	if m.odd {
		m.stack = m.stack[:0]
		if err := f.whole.run(m, m.document, false); err != nil {
			return nil, err
		}
	}
	size := -1
	for i := range m.stack {
		if size += len(m.stack[i].text) + 1; size > m.outputBytesMax {
			return nil, m.tooLong()
		}
	}
	return m.stack, nil
}

func (m *Machine) tooLong() error {
	return fmt.Errorf("the output exceeds %d bytes", m.outputBytesMax)
}

// giveUp leaves the line to gojq. It returns no value, which ends the expressions that wait for one.
func (m *Machine) giveUp() Value {
	m.odd = true
	return Value{}
}

// search counts the text of v as read, where gojq would not have to read it.
func (m *Machine) search(v Value) {
	if m.searchLeft -= int64(len(v.text)); m.searchLeft < 0 {
		m.odd = true
	}
}

// push adds an output to the stack, if there is one.
func (m *Machine) push(v Value) {
	if len(m.stack) >= stackMax {
		m.odd = true
	} else if !v.none() {
		m.stack = append(m.stack, v)
	}
}

// going reports whether a loop of compiled code goes on.
func (m *Machine) going() bool { return !m.odd && m.guard.step() }

// write adds the normal form of v to the value that is being made.
func (m *Machine) write(v Value) {
	if len(m.scratch) <= m.scratchMax && !v.none() {
		m.scratch = v.appendNormal(m.scratch)
	}
}

// made returns what was written to scratch since start.
func (m *Machine) made(start int, f flags) Value {
	if len(m.scratch) > m.scratchMax {
		return m.giveUp()
	}
	return Value{m.scratch[start:], f}
}
