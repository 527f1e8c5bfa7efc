package jq

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"unicode"

	"github.com/itchyny/gojq"
)

const (
	// messageBytesMax is the length at which the message of an error is cut: error(.) holds the whole line.
	messageBytesMax = 300
	// ageMax is the steps and bytes of input after which a script with computed patterns is compiled anew. They make some
	// thousand patterns at most, of a few KiB each, and take twenty times as long as compiling does.
	ageMax = 1 << 18
)

// A script is a filter, or a part of one, that gojq runs.
type script struct {
	query    *gojq.Query
	hints    *hints
	fields   []string // all that it reads of an object, or nil if that is not known
	computed bool     // it has a regular expression that is no constant

	code atomic.Pointer[gojq.Code]
	age  atomic.Int64 // of code, if computed
}

func newScript(q *gojq.Query, h *hints) (*script, error) {
	code, err := compileWithPrelude(q)
	s := &script{query: q, hints: h, fields: fieldsRead(q)}
	s.code.Store(code)
	walk(q, func(node any) {
		if f, ok := node.(*gojq.Func); ok && takesPattern(f) {
			_, constant := constantString(f.Args[0])
			s.computed = s.computed || !constant
		}
	})
	return s, err
}

func fieldsRead(q *gojq.Query) []string {
	r := readFinder{Reads{Known: true, Fields: []string{}}}
	r.checkParts(q)
	if r.query(q); !r.Known || r.Merges {
		return nil
	}
	return r.Fields
}

// grow adds to the age of the code, and replaces it when it is old: gojq's code keeps every pattern that it has met.
func (s *script) grow(work int) {
	if s.age.Add(int64(work)) > ageMax {
		s.age.Store(0)
		code, _ := compileWithPrelude(s.query) // as before
		s.code.Store(code)
	}
}

// errPart ends a script whose outputs compiled code cannot take over.
var errPart = errors.New("the whole filter must run in gojq")

// run pushes the outputs for one input. If the script is a part of a filter, compiled code will go on with them.
func (s *script) run(m *Machine, in Value, part bool) (err error) {
	steps := m.guard.steps
	defer func() {
		if s.computed {
			s.grow(int(m.guard.steps-steps) + len(in.text))
		}
		switch cause := recover().(type) {
		case nil:
		case aborted:
			err = cause.error
			m.guard.err = err
		default:
			err = fmt.Errorf("the filter broke gojq: %s", oneLine(fmt.Sprint(cause)))
		}
	}()
	c := &m.codec
	room := m.outputBytesMax + 1 // each output counts with its newline, and the last needs none
	if part {
		room = m.scratchMax - len(m.scratch)
	}
	c.load(in, s.hints, s.fields)
	for outputs := s.code.Load().RunWithContext(&m.guard, c.root, c, m); ; {
		v, more := outputs.Next()
		if !more {
			return nil
		}
		if err, failed := v.(error); failed {
			return m.failure(err)
		}
		out := in
		if !same(v, c.root) {
			start := len(m.scratch)
			c.lengthMax, c.lossy = start+min(room, math.MaxInt-start), false
			if m.scratch, err = c.encode(m.scratch, v, c.root, 0); errors.Is(err, errLong) {
				return m.tooLong()
			} else if err != nil {
				return err
			} else if part && c.lossy {
				return errPart
			}
			out = Value{m.scratch[start:], floating}
		}
		if room -= len(out.text) + 1; room < 0 || part && len(m.stack) >= stackMax {
			return m.tooLong()
		}
		if len(m.stack) >= outputsMax {
			return fmt.Errorf("the filter has more than %d outputs", outputsMax)
		}
		m.stack = append(m.stack, out)
	}
}

// failure turns an error of gojq into one short line.
func (m *Machine) failure(err error) error {
	if m.guard.err != nil {
		return m.guard.err
	}
	raised, ok := err.(gojq.ValueError)
	if !ok {
		return errors.New(oneLine(err.Error()))
	}
	text, ok := raised.Value().(string)
	if !ok { // gojq would print all of the value, however large
		m.codec.lengthMax = messageBytesMax
		start, _ := m.codec.encode(nil, raised.Value(), m.codec.root, 0)
		text = string(start)
	}
	return errors.New(oneLine("error: " + text))
}

func oneLine(s string) string {
	if len(s) > messageBytesMax {
		s = strings.ToValidUTF8(s[:messageBytesMax], "") + " ..."
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s)
}
