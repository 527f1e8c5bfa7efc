// Package jq runs filters in the jq language over lines of JSON. It evaluates the jq expressions of weir's built-in
// steps and table sinks.
//
// The gojq library defines the language, but it is an interpreter that decodes every line into maps, which is slow. This
// package therefore compiles the common parts of the language to closures ("compiled code") that work directly on the
// bytes of the line:
//
//	line ---> scanner ---> closures ---> outputs
//	          validates,    |    |
//	          finds paths   |    an uncompiled subexpression: gojq runs it on that subexpression's input
//	                        an error or an unusual case: gojq reruns the entire filter (a "fallback")
//
// Compile turns filters into a Program. A Machine holds the buffers with which one goroutine executes a Program, and
// Machine.Run evaluates one filter on one line. The comments call such an evaluation a Run.
//
// A filter cannot read files or the environment. The package starts no goroutines. DESIGN.md explains the design.
package jq

import "slices"

const (
	// defaultMaxOutputBytes limits the total size of a Run's outputs when the caller sets no limit.
	defaultMaxOutputBytes = 64 << 20
	// maxOutputs limits the number of outputs of a filter for one line. Each costs 32 bytes in addition to its text.
	maxOutputs = 1_000_000
	// maxStackValues limits the number of values, 32 bytes each, that compiled code holds at one time. Beyond it, the
	// Run falls back to gojq, which streams its values.
	maxStackValues = 1 << 18
	// maxScratchBytes, plus four times the length of the line, limits the JSON text of the new values that compiled code
	// builds in one Run. Beyond that, the Run falls back to gojq.
	maxScratchBytes = 16 << 20
	// maxScanBytes, plus scanBytesPerLineByte for each byte of the line, limits the text that compiled code may scan in one
	// Run to find object members and array elements. Without the limit, a loop over $array[$i] would be quadratic in the
	// length of the line. Beyond it, the Run falls back to gojq, whose decoded values can be indexed directly.
	maxScanBytes, scanBytesPerLineByte = 4 << 20, 64
	// Compiled code holds jq variables as JSON text, which must be decoded each time an uncompiled subexpression needs them.
	// maxVariableDecodeBytes, plus twice the length of the line, limits how much is decoded in one Run. Beyond that, the Run
	// falls back to gojq, which decodes each value only once.
	maxVariableDecodeBytes = 1 << 10
	// maxRetainedBufferBytes is the largest buffer that a Machine retains once its lines are short again.
	maxRetainedBufferBytes = 4 << 20
)

// A Program is a list of compiled filters that run over the same lines, so that each line is scanned only once. A
// Program is safe for concurrent use: each goroutine runs it through a Machine of its own.
type Program struct {
	filters      []compiledFilter
	rootPath     pathNode // the trie of constant paths, such as .user.id, that the filters read
	numPaths     int      // the number of trie nodes below rootPath
	numRegisters int      // the number of registers that a Machine needs for variables and operands

	watchedFields []*watchedField // fields whose absence from the lines is counted, to warn about misspelled names
	warnings      warningLog

	checksCells bool          // see CheckTextCells
	scripts     []*gojqScript // of all filters and subexpressions
}

// A compiledFilter is one filter of a Program, in both of its executable forms.
type compiledFilter struct {
	compiled         *expr       // nil if gojq always runs the entire filter
	fallback         *gojqScript // the entire filter, compiled for gojq
	text             string
	interpretedParts []string // the uncompiled subexpressions, formatted for display
}

// Compile compiles filters that will run over the same lines. Any error is a *SyntaxError.
func Compile(filters ...string) (*Program, error) {
	p := &Program{}
	for i, text := range filters {
		q, syntaxErr := parseFilter(text)
		if syntaxErr != nil {
			syntaxErr.Filter = i
			return nil, syntaxErr
		}
		rewriteIterations(q) // replaces .[] with a call that preserves the order of object members
		// jq preserves the order of an object's members, but gojq's objects are unordered maps. The hints record the order in
		// which names appear in the filter's text, so that the objects from gojq can be written in the order that jq would use.
		c := compiler{program: p, hints: newOrderHints(text, q)}
		fallback, err := p.newGojqScript(q, c.hints)
		if err != nil {
			return nil, &SyntaxError{Filter: i, Text: err.Error()}
		}
		compiled := c.compileToClosure(q, &p.rootPath)
		// Some subexpression can neither be compiled nor run in gojq on its own, so gojq must run the entire filter.
		if c.parentNeedsGojq {
			compiled = nil
		}
		parts := []string{toShortLine(text)}
		if compiled != nil {
			parts = formatSubexpressions(c.interpretedParts)
		}
		p.filters = append(p.filters, compiledFilter{compiled, fallback, text, parts})
	}
	return p, nil
}

// Interpreted lists the uncompiled subexpressions, which run in the slower gojq interpreter. Each is formatted as one
// short line.
func (p *Program) Interpreted() (parts []string) {
	for _, f := range p.filters {
		for _, part := range f.interpretedParts {
			if !slices.Contains(parts, part) {
				parts = append(parts, part)
			}
		}
	}
	return parts
}
