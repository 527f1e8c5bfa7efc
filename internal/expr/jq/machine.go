package jq

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"weir/internal/expr/pattern"
)

// A Machine runs the jq filters of a Program over one line at a time. It is not safe for concurrent use.
//
// The caller passes a line to Load, and then calls Run for each filter. Run has two ways to evaluate a filter:
//
//  1. It first runs compiled code: closures that work directly on JSON text, and that keep their state in the
//     Machine so as not to allocate.
//  2. Compiled code never reports an error. On an error, in an unusual case, or when it exceeds a limit on its work or
//     memory, it sets needsFallback. Run then discards its outputs and reruns the entire filter in the gojq interpreter.
//
// The fallback is safe because filters have no side effects.
type Machine struct {
	program        *Program
	maxOutputBytes int

	lineSource         LineSource // tells filters where the line came from, through input_filename and the variable $meta; may be nil
	scanner            scanner
	document           Value                          // the loaded line
	codec              gojqCodec                      // converts between JSON text and gojq's values
	guard              resourceGuard                  // stops a Run when its context ends or it uses too much memory
	patternCache       map[[2]string]*pattern.Pattern // compiled regular expressions for filters that run in gojq, by their text and flags
	regexCache         regexCache
	lastBrokenDownTime brokenDownTimeCache // caches the latest array of year, month, day and so on from gmtime or strptime
	fromJSONScanner    *scanner            // created by the first call of fromjson

	// These fields support warnings about likely mistakes in a filter.
	currentFilter     int             // the index of the filter of the latest Run
	numericTextCount  uint            // how often a string that looks like a number was compared
	orderedMixedTypes bool            // the latest Run compared a number with a value of another type, as in 1 < "a"
	textErr           error           // why the latest Run fails, if it has broken a rule of text_cells.go
	unseenFields      []*watchedField // fields that a filter reads but that no line has had so far, so they may be misspelled
	// pathWasMissing records the constant paths, such as .a.b, that compiled code has looked up and not found. The Program
	// numbers these paths, and the slice is indexed by that number.
	pathWasMissing []bool

	// The remaining fields are the state of compiled code.
	scratch       []byte     // the text of values built since Load; append-only, so they stay valid
	maxScratchLen int        // the length of scratch beyond which this Run falls back
	scanBudget    int64      // how many more bytes of JSON text this Run may read before it falls back
	stack         []Value    // the outputs of the expressions that are being evaluated
	members       []member   // the name-value pairs of the objects that are being changed
	sortItems     []sortItem // the items of the arrays that are being sorted
	registers     []Value    // the values of variables and operands
	needsFallback bool       // compiled code cannot finish this Run, so gojq must redo it

	// Compiled code hands a subexpression that it does not support to gojq, and must decode the variables for it.
	// variableDecodeBudget is how many more bytes of them this Run may decode before it falls back entirely.
	variableDecodeBudget int
	// arrayCursors remember where items of arrays were last found, so that a loop over an array does not rescan it for each
	// item. They are valid until the next Load.
	arrayCursors [4]arrayCursor
}

// NewMachine returns a Machine that runs p. A Run fails when its outputs exceed maxOutputBytes; 0 means 64 MiB.
func (p *Program) NewMachine(maxOutputBytes int) *Machine {
	return &Machine{
		program:        p,
		maxOutputBytes: min(cmp.Or(maxOutputBytes, defaultMaxOutputBytes), math.MaxInt/2),
		scanner:        scanner{spans: make([]span, p.numPaths+1)},
		guard:          resourceGuard{maxGrowthBytes: maxHeapGrowthBytes},
		document:       nullValue,
		registers:      make([]Value, p.numRegisters),
		unseenFields:   slices.Clone(p.watchedFields),
		pathWasMissing: make([]bool, p.numPaths+1),
	}
}

// Load validates a line and makes a copy of it the input of the following Runs. After an error, the input is null.
// The error is a phrase such as `no JSON: unexpected "x" at column 7`.
func (m *Machine) Load(line []byte) (err error) {
	if cap(m.scratch) > maxRetainedBufferBytes && len(m.scratch) < maxRetainedBufferBytes/4 {
		m.scratch, m.stack, m.members, m.sortItems = nil, nil, nil, nil
	}
	m.scratch = m.scratch[:0]
	clear(m.arrayCursors[:])
	m.codec.reset()
	m.document, err = m.scanner.scan(line, &m.program.rootPath)
	return err
}

// Run evaluates the filter with the given index on the loaded line. It returns either all outputs, or no outputs
// and a one-line error. The slice is valid until the next Run, and the Values until the next Load. If ctx ends
// during a long-running filter, the error is ctx.Err().
func (m *Machine) Run(ctx context.Context, filter int) ([]Value, error) {
	f := &m.program.filters[filter]
	m.currentFilter = filter
	m.orderedMixedTypes, m.textErr = false, nil
	m.guard.reset(ctx, len(m.document.text))
	m.stack, m.members, m.needsFallback = m.stack[:0], m.members[:0], f.compiled == nil
	if !m.needsFallback {
		m.maxScratchLen = len(m.scratch) + maxScratchBytes + 4*len(m.document.text)
		m.scanBudget = maxScanBytes + scanBytesPerLineByte*int64(len(m.document.text))
		m.variableDecodeBudget = maxVariableDecodeBytes + 2*len(m.document.text)
		f.compiled.pushOutputs(m, m.document)
	}
	// Look for misspelled fields. countMissingField counts this line against a field that it lacks. It returns true for a
	// field that the line has, which is evidently spelled correctly and leaves the list.
	if len(m.unseenFields) > 0 && m.document.Kind() == Object {
		m.unseenFields = slices.DeleteFunc(m.unseenFields, m.countMissingField)
	}
	if m.guard.err != nil {
		return nil, m.guard.err
	}
	if m.needsFallback {
		m.stack = m.stack[:0]
		if err := f.fallback.run(m, m.document, false); err != nil { // false: the entire filter, not a subexpression
			return nil, err
		}
	}
	if m.textErr != nil {
		return nil, m.textErr
	}
	// The size includes the newlines between outputs.
	size := -1
	for i := range m.stack {
		if size += len(m.stack[i].text) + 1; size > m.maxOutputBytes {
			return nil, m.outputLimitError()
		}
	}
	return m.stack, nil
}

func (m *Machine) outputLimitError() error {
	return fmt.Errorf("the output exceeds %d bytes", m.maxOutputBytes)
}

// fallBack requests that gojq rerun the filter. It returns the zero Value, which is "absent": it stands for no output, so
// the enclosing expressions have nothing more to evaluate.
func (m *Machine) fallBack() Value {
	m.needsFallback = true
	return Value{}
}

// chargeScanBudget deducts the length of v from scanBudget, and requests a fallback once that is exhausted. Compiled code
// rereads JSON text for operations such as indexing, which gojq performs directly on decoded values. It calls
// chargeScanBudget at each such read, so that a filter which does many of them moves to gojq.
func (m *Machine) chargeScanBudget(v Value) {
	if m.scanBudget -= int64(len(v.text)); m.scanBudget < 0 {
		m.needsFallback = true
	}
}

// push adds v to the output stack unless v is absent. It requests a fallback if the stack is full.
func (m *Machine) push(v Value) {
	if len(m.stack) >= maxStackValues {
		m.needsFallback = true
	} else if !v.isAbsent() {
		m.stack = append(m.stack, v)
	}
}

// canContinue counts one iteration of a loop in compiled code. It returns false once a fallback was requested, the
// context has ended or the memory limit is exceeded.
func (m *Machine) canContinue() bool { return !m.needsFallback && m.guard.countStep() }

// writeValue appends v to scratch in normal form, as jq -c prints it. Once scratch is over its limit, writeValue
// does nothing, and finishValue requests the fallback.
func (m *Machine) writeValue(v Value) {
	if len(m.scratch) <= m.maxScratchLen && !v.isAbsent() {
		m.scratch = v.appendNormalized(m.scratch)
	}
}

// finishValue returns the text written to scratch since start as a Value. It requests a fallback if scratch is over
// its limit.
func (m *Machine) finishValue(start int, flags valueFlags) Value {
	if len(m.scratch) > m.maxScratchLen {
		return m.fallBack()
	}
	return Value{m.scratch[start:], flags}
}
