package jq

import (
	"bytes"
	"unicode/utf8"

	"github.com/itchyny/gojq"
)

// compileSuffix compiles a jq term that ends in an index or a question mark, such as .a.b, .a[0] or .a?. It is the
// entry point for path expressions.
//
// The compiled code consists of Go closures, which keep their run-time state in a Machine. It handles only the common
// cases. For anything else it sets Machine.needsFallback, directly or by calling fallBack, and the gojq interpreter then
// reruns the entire filter. The same happens when a run has used up its scan budget, a limit on the bytes that it may
// scan.
//
// Values are JSON text, so finding a member or an item normally means scanning its container. Two shortcuts avoid
// that. For constant paths such as .a.b, the scanner that validates each input line records where their values are (see
// compileMember). For loops over an array, cursors remember where recent items were found (see arrayCursor).
//
// Throughout this file, inputPath says where in the line the term's input comes from. In the filter .a | .b, the
// inputPath of .b is .a. It is nil if the input is not at a constant path, as when the filter has computed it.
func (c *compiler) compileSuffix(t *gojq.Term, inputPath *pathNode) *expr {
	head, last := splitLastSuffix(t)
	if last.Index != nil {
		return c.compileIndex(head, last.Index, inputPath)
	}
	// The suffix is a question mark, which suppresses errors only in the last step of a path.
	leadingSteps, step := splitLastIndex(head)
	if step == nil {
		try := &gojq.Term{Type: gojq.TermTypeTry, Try: &gojq.Try{Body: &gojq.Query{Term: head}}}
		return c.compileQuery(&gojq.Query{Term: try}, inputPath)
	}
	name, ok := constantName(step)
	if !ok {
		return c.compileIndex(leadingSteps, step, inputPath) // If the step fails, gojq reruns the filter and suppresses the error.
	}
	subject := identityExpr(inputPath)
	if leadingSteps != nil {
		subject = c.compileQuery(&gojq.Query{Term: leadingSteps}, inputPath)
	}
	return pipeExpr(subject, c.compileMember(name, subject.outputPath, true))
}

// splitLastIndex splits a term such as .a.b[0] into .a.b and [0]. leadingSteps is nil if the term is a single step, and
// index is nil if the term does not end in one.
func splitLastIndex(t *gojq.Term) (leadingSteps *gojq.Term, index *gojq.Index) {
	if len(t.SuffixList) == 0 {
		return nil, t.Index
	}
	leadingSteps, last := splitLastSuffix(t)
	return leadingSteps, last.Index
}

// splitLastSuffix returns a copy of t without its last suffix, and that suffix.
func splitLastSuffix(t *gojq.Term) (*gojq.Term, *gojq.Suffix) {
	head, n := *t, len(t.SuffixList)-1
	head.SuffixList = t.SuffixList[:n]
	return &head, t.SuffixList[n]
}

// bareTerm returns the term of q if q is just one term of the given type, without suffixes. Otherwise it returns
// nil.
func bareTerm(q *gojq.Query, kind gojq.TermType) *gojq.Term {
	if len(q.FuncDefs) > 0 || q.Term == nil || q.Term.Type != kind || len(q.Term.SuffixList) > 0 {
		return nil
	}
	return q.Term
}

// constantString returns the value of q if q is a string literal without interpolations.
func constantString(q *gojq.Query) (string, bool) {
	if t := bareTerm(q, gojq.TermTypeString); t != nil && t.Str.Queries == nil {
		return t.Str.Str, true
	}
	return "", false
}

// constantName returns the name a in an index of the form .a, ."a" or .["a"].
func constantName(x *gojq.Index) (string, bool) {
	switch {
	case x.Name != "":
		return x.Name, true
	case x.Str != nil:
		return x.Str.Str, x.Str.Queries == nil
	case x.IsSlice:
		return "", false
	}
	return constantString(x.Start)
}

// compileIndex compiles head[x], where x may be a slice. A nil head stands for the input.
func (c *compiler) compileIndex(head *gojq.Term, x *gojq.Index, inputPath *pathNode) *expr {
	subject := identityExpr(inputPath)
	if head != nil {
		subject = c.compileQuery(&gojq.Query{Term: head}, inputPath)
	}
	if name, ok := constantName(x); ok {
		if head == nil {
			return c.compileMember(name, inputPath, false) // not optional: .name rather than .name?
		}
		return pipeExpr(subject, c.compileMember(name, subject.outputPath, false))
	}
	if x.Str != nil {
		return c.binaryExpr(subject, c.compileQuery(stringQuery(x.Str), inputPath), indexValue)
	}
	if !x.IsSlice {
		return c.binaryExpr(subject, c.compileQuery(x.Start, inputPath), indexValue)
	}
	operands := []*expr{constantExpr(nullValue), constantExpr(nullValue), subject}
	for i, bound := range []*gojq.Query{x.Start, x.End} {
		if bound != nil {
			operands[i] = c.compileQuery(bound, inputPath)
		}
	}
	// jq evaluates the slice once for each combination of the operands' outputs. v holds the start, the end and the subject.
	return c.cartesianProduct(operands, func(m *Machine, _ Value, v []Value) Value { return sliceValue(m, v[2], v[0], v[1]) })
}

func stringQuery(s *gojq.String) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeString, Str: s}}
}

// compileMember compiles .name, or .name? if optional is set. If inputPath is not nil, the member has a constant path
// too. That path is then registered with the scanner, and no search is needed at run time.
func (c *compiler) compileMember(name string, inputPath *pathNode, optional bool) *expr {
	onNonObject := func(m *Machine, in Value) Value {
		if in.Kind() == Null {
			return nullValue
		}
		// Indexing a non-object is an error, which gojq reports when it reruns the filter. .name? just has no output.
		m.needsFallback = m.needsFallback || !optional
		return Value{}
	}
	if inputPath == nil {
		nameBytes := []byte(name)
		return &expr{evalOne: func(m *Machine, in Value) Value {
			if in.Kind() != Object {
				return onNonObject(m, in)
			}
			return orNull(m.lookupMember(in, nameBytes))
		}}
	}
	p := c.program.childPath(inputPath, name)
	parentIndex, index := inputPath.index, p.index
	return &expr{outputPath: p, evalOne: func(m *Machine, in Value) Value {
		if in.Kind() != Object {
			return onNonObject(m, in)
		}
		// A span is the byte range at which the scanner found a path's value in the line.
		s := m.scanner.spans[index]
		// The member is missing unless its span starts after that of its parent object. An earlier span is either unset, or
		// obsolete: in {"a":{"b":1},"a":{}}, the second "a" replaces the first, but .a.b still has a span in the first.
		if s.start <= m.scanner.spans[parentIndex].start {
			m.pathWasMissing[index] = true // for the warning about misspelled fields
			return nullValue
		}
		// flagVerbatim makes a value print exactly as it was received. Only the entire line may do that, so clear the flag.
		return Value{m.scanner.line[s.start:s.end], in.flags &^ flagVerbatim}
	}}
}

// childPath returns the node for the member name of parent in the trie of constant paths, and adds it if it is new.
func (p *Program) childPath(parent *pathNode, name string) *pathNode {
	child := parent.findChild([]byte(name))
	if child == nil {
		p.numPaths++
		child = &pathNode{name: name, index: p.numPaths}
		parent.children = append(parent.children, child)
		// Add the name's length to the bit set with which the scanner quickly rules out other names.
		parent.childNameLengths |= 1 << (len(name) % 64)
	}
	return child
}

// orNull returns null in place of the absent (zero) Value.
func orNull(v Value) Value {
	if v.isAbsent() {
		return nullValue
	}
	return v
}

// lookupMember returns the value of the last member of object with the given name, or the absent Value.
func (m *Machine) lookupMember(object Value, name []byte) (found Value) {
	m.chargeScanBudget(object)
	b := object.text
	// If the object's keys or the wanted name may involve JSON escape sequences, decode each key before comparing it.
	escapes := object.flags&flagExtraEscapes != 0 || !isPlainASCII(name)
	for i := skipSeparator(b, 1); b[i] == '"'; i = skipSeparator(b, i) {
		end := skipString(b, i)
		key := b[i+1 : end-1]
		if escapes && len(key) >= len(name) {
			key = m.stringContent(object.subValue(i, end))
		}
		start := skipSeparator(b, end)
		if i = skipValue(b, start); bytes.Equal(key, name) {
			found = object.subValue(start, i)
			if object.flags&flagUniqueKeys != 0 {
				break
			}
		}
	}
	return found
}

// indexValue implements v[index]. It leaves type errors and unusual indexes to the gojq interpreter, which then
// reruns the filter.
func indexValue(m *Machine, v, index Value) Value {
	switch kind := index.Kind(); {
	case v.Kind() == Null && (kind == String || kind == Number):
		return nullValue
	case v.Kind() == Object && kind == String:
		return orNull(m.lookupMember(v, m.stringContent(index)))
	case v.Kind() != Array:
		return m.fallBack()
	}
	n := len(v.text) // an upper bound on the number of items, which suffices for a non-negative index
	if index.text[0] == '-' {
		m.chargeScanBudget(v)
		n = countItems(v)
	}
	want, ok := resolveIndex(index, n)
	if !ok {
		return m.fallBack()
	}
	if want < 0 {
		return nullValue
	}
	cursor := &arrayCursor{offset: 1} // Offset 1 follows the opening bracket.
	if want > maxIndexWithoutCursor {
		cursor = m.nearestCursor(v, want)
	}
	for {
		item, end := v.nextElement(cursor.offset)
		m.scanBudget -= int64(end - cursor.offset - len(item.text)) // the separator and whitespace before the item
		if m.chargeScanBudget(item); item.isAbsent() || cursor.index == want {
			return orNull(item)
		}
		cursor.index, cursor.offset = cursor.index+1, end
	}
}

// maxIndexWithoutCursor is the highest index for which scanning from the start of the array is preferred to a
// cursor.
const maxIndexWithoutCursor = 4

// An arrayCursor remembers where an item of an array was last found, so that a loop over .[$i] does not rescan the
// array from its start for each item.
type arrayCursor struct {
	array         *byte // the first byte of the array's text, which identifies it
	index, offset int   // an item's index, and the byte offset from which to read it
}

// nearestCursor returns the cursor in the array v that is closest to index without being past it. If there is none,
// it replaces the oldest cursor with one at the start of v.
func (m *Machine) nearestCursor(v Value, index int) (nearest *arrayCursor) {
	for i := range m.arrayCursors {
		if c := &m.arrayCursors[i]; c.array == &v.text[0] && c.index <= index && (nearest == nil || c.index > nearest.index) {
			nearest = c
		}
	}
	if nearest != nil {
		return nearest
	}
	copy(m.arrayCursors[1:], m.arrayCursors[:])
	m.arrayCursors[0] = arrayCursor{array: &v.text[0], offset: 1}
	return &m.arrayCursors[0]
}

func countItems(array Value) (n int) {
	for item, i := array.nextElement(1); !item.isAbsent(); item, i = array.nextElement(i) {
		n++
	}
	return n
}

// pushElements implements .[]: it pushes the items of an array, or the values of an object, as outputs.
func pushElements(m *Machine, v Value) {
	switch v.Kind() {
	case Array:
		for item, i := v.nextElement(1); !item.isAbsent(); item, i = v.nextElement(i) {
			m.push(item)
		}
	case Object:
		for _, member := range m.listMembers(v) {
			m.push(member.value)
		}
	default:
		m.needsFallback = true
	}
}

// sliceValue implements v[from:to].
func sliceValue(m *Machine, v, from, to Value) Value {
	switch v.Kind() {
	case Null:
		return nullValue
	case String:
		if s := v.innerText(); isPlainASCII(s) {
			start, end := m.sliceBounds(from, to, len(s))
			scratchStart := len(m.scratch)
			m.scratch = appendQuotedPlain(m.scratch, s[start:end])
			return m.finishValue(scratchStart, 0)
		}
		s := m.stringContent(v)
		start, end := m.sliceBounds(from, to, utf8.RuneCount(s))
		s = s[runeOffset(s, start):]
		return m.newString(s[:runeOffset(s, end-start)])
	case Array:
		m.chargeScanBudget(v)
		base := len(m.stack)
		pushElements(m, v)
		start, end := m.sliceBounds(from, to, len(m.stack)-base)
		v, m.stack = newArray(m, m.stack[base+start:base+end]), m.stack[:base]
		return v
	}
	return m.fallBack()
}

// sliceBounds resolves the bounds of a slice of n elements to 0 <= start <= end <= n. A null bound is open.
func (m *Machine) sliceBounds(from, to Value, n int) (start, end int) {
	startOK, endOK := true, true
	if from.Kind() != Null {
		start, startOK = resolveIndex(from, n)
	}
	if end = n; to.Kind() != Null {
		end, endOK = resolveIndex(to, n)
	}
	m.needsFallback = m.needsFallback || !startOK || !endOK
	return max(start, 0), max(start, end, 0)
}

// runeOffset returns the length in bytes of the first runes characters of s.
func runeOffset(s []byte, runes int) (offset int) {
	for range runes {
		_, size := utf8.DecodeRune(s[offset:])
		offset += size
	}
	return offset
}
