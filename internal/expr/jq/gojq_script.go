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
	// maxMessageBytes is the length at which error messages are truncated. Otherwise error(.) would quote the entire
	// line.
	maxMessageBytes = 300
	// maxWorkPerCompile bounds the memory of a script that computes regexes at run time. gojq caches every such regex, and
	// only recompiling the script empties that cache. A script is therefore recompiled after this much work, counted as
	// gojq instructions executed plus input bytes. That much work creates at most a few thousand regexes of a few KiB each.
	// It also takes twenty times as long as a recompilation, so the overhead is small.
	maxWorkPerCompile = 1 << 18
)

// A gojqScript is a jq filter, or a subexpression of one, that runs in the gojq interpreter. Filters normally run as Go
// closures that this package builds, called compiled code below. A script handles the subexpressions that have no such
// closure, and reruns the entire filter when the closures meet an error or an unusual case. Each goroutine evaluates
// filters on a Machine of its own, and the Machines share the scripts.
type gojqScript struct {
	query           *gojq.Query
	hints           *orderHints // clues from the filter's text with which the order of object members is restored, since gojq loses it
	inputFields     []string    // the only members that it reads from an input object; nil if unknown
	hasDynamicRegex bool        // it computes a regular expression at run time
	checksCells     bool        // see Program.CheckTextCells

	code             atomic.Pointer[gojq.Code]
	workSinceCompile atomic.Int64 // counted only if hasDynamicRegex is set
}

func (p *Program) newGojqScript(q *gojq.Query, h *orderHints) (*gojqScript, error) {
	code, err := compileWithPrelude(q) // the prelude holds weir's own definitions of jq functions
	if err != nil {
		return nil, err
	}
	s := &gojqScript{query: q, hints: h, inputFields: fieldsRead(q)}
	s.code.Store(code)
	walkSyntax(q, func(node any) {
		if f, ok := node.(*gojq.Func); ok && takesRegex(f) {
			_, isConstant := constantString(f.Args[0])
			s.hasDynamicRegex = s.hasDynamicRegex || !isConstant
		}
	})
	p.scripts = append(p.scripts, s)
	return s, nil
}

// recompile replaces the code of the script.
func (s *gojqScript) recompile() {
	q := s.query
	if s.checksCells {
		q = withCellChecks(q)
	}
	code, _ := compileWithPrelude(q) // The query has compiled before, and the checks use only names that are defined.
	s.code.Store(code)
}

// fieldsRead returns the members of an input object on which q depends, or nil if it may depend on all of them.
func fieldsRead(q *gojq.Query) []string {
	r := readAnalyzer{FieldUsage{Known: true, Fields: []string{}}}
	r.checkConstructs(q)
	// The input cannot be reduced to r.Fields unless those are Known to be all that q reads. Nor can it if q Merges objects,
	// because the order of the merged members depends on the entire input.
	if r.visitQuery(q); !r.Known || r.Merges {
		return nil
	}
	return r.Fields
}

// recordWork adds to the work done since the script was last compiled, and recompiles it once that exceeds
// maxWorkPerCompile, in order to free the cached regexes.
func (s *gojqScript) recordWork(work int) {
	if s.workSinceCompile.Add(int64(work)) > maxWorkPerCompile {
		s.workSinceCompile.Store(0)
		s.recompile()
	}
}

// errInexactOutput stops a subexpression whose output, such as NaN, cannot be passed to compiled code as JSON text.
var errInexactOutput = errors.New("the whole filter must run in gojq")

// run evaluates the script on one input, and pushes the outputs on m's stack. isSubexpr is set if the script is only a
// part of the filter, whose outputs compiled code will process further. They then count against the limits on that
// code's intermediate values, instead of the limit on the size of the filter's output. A panic, whether from a resource
// limit or a bug in gojq, is returned as an error.
func (s *gojqScript) run(m *Machine, in Value, isSubexpr bool) (err error) {
	steps := m.guard.steps // The guard enforces cancellation and resource limits, and counts each instruction of gojq as a step.
	defer func() {
		if s.hasDynamicRegex {
			s.recordWork(int(m.guard.steps-steps) + len(in.text))
		}
		switch cause := recover().(type) {
		case nil:
		case abortPanic:
			err = cause.error
			m.guard.err = err
		default:
			err = fmt.Errorf("the filter crashed gojq: %s", toShortLine(fmt.Sprint(cause)))
		}
	}()
	c := &m.codec                     // converts between JSON text and gojq's values; c.root is the decoded input
	remaining := m.maxOutputBytes + 1 // Each output is counted with a newline, which the last does not need.
	if isSubexpr {
		remaining = m.maxScratchLen - len(m.scratch) // scratch is the buffer for the text of computed values
	}
	c.decodeInput(in, s.hints, s.inputFields)
	for outputs := s.code.Load().RunWithContext(&m.guard, c.root, c, m); ; {
		v, more := outputs.Next()
		if !more {
			return nil
		}
		if err, failed := v.(error); failed {
			return m.convertGojqError(err)
		}
		// If gojq has returned its input unchanged, reuse the input's text. Any other output must be encoded.
		out := in
		if !isSameValue(v, c.root) {
			start := len(m.scratch)
			c.maxEncodedLen, c.encodedInexactly = start+min(remaining, math.MaxInt-start), false
			if m.scratch, err = c.encode(m.scratch, v, c.root, 0); errors.Is(err, errTooLong) {
				return m.outputLimitError()
			} else if err != nil {
				return err
			} else if isSubexpr && c.encodedInexactly {
				return errInexactOutput
			}
			// The flag tells later arithmetic that an integer in this text may have been a float in gojq.
			out = Value{m.scratch[start:], flagMaybeFloat}
		}
		if remaining -= len(out.text) + 1; remaining < 0 || isSubexpr && len(m.stack) >= maxStackValues {
			return m.outputLimitError()
		}
		if len(m.stack) >= maxOutputs {
			return fmt.Errorf("the filter has more than %d outputs", maxOutputs)
		}
		m.stack = append(m.stack, out)
	}
}

// convertGojqError converts an error from gojq to one with a short, single-line message.
func (m *Machine) convertGojqError(err error) error {
	if m.guard.err != nil {
		return m.guard.err
	}
	raised, ok := err.(gojq.ValueError)
	if !ok {
		return errors.New(toShortLine(err.Error()))
	}
	text, ok := raised.Value().(string)
	if !ok { // Encode only a prefix: gojq would print the entire value, however large.
		m.codec.maxEncodedLen = maxMessageBytes
		prefix, _ := m.codec.encode(nil, raised.Value(), m.codec.root, 0)
		text = string(prefix)
	}
	return errors.New(toShortLine("error: " + text))
}

// toShortLine truncates s to maxMessageBytes, and replaces control characters with spaces.
func toShortLine(s string) string {
	if len(s) > maxMessageBytes {
		s = strings.ToValidUTF8(s[:maxMessageBytes], "") + " ..."
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s)
}
