package jq

import (
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// constantPath returns the names in a constant path, which is one with only literal field names, such as .a.b. Each name
// is a JSON string. The result is nil if q is not such a path.
func constantPath(q *gojq.Query) (names []Value) {
	if len(q.FuncDefs) > 0 || q.Term == nil || q.Term.Type != gojq.TermTypeIndex {
		return nil
	}
	for _, s := range slices.Concat([]*gojq.Suffix{{Index: q.Term.Index}}, q.Term.SuffixList) {
		if s.Index == nil {
			return nil
		}
		name, ok := constantName(s.Index)
		if !ok {
			return nil
		}
		names = append(names, Value{text: appendQuoted(nil, name)})
	}
	return names
}

// compoundOperators maps each of += -= *= /= %= to its arithmetic operator.
var compoundOperators = map[gojq.Operator]gojq.Operator{
	gojq.OpUpdateAdd: gojq.OpAdd, gojq.OpUpdateSub: gojq.OpSub, gojq.OpUpdateMul: gojq.OpMul,
	gojq.OpUpdateDiv: gojq.OpDiv, gojq.OpUpdateMod: gojq.OpMod,
}

// compileAssignment compiles jq's assignment operators: =, |=, +=, //= and so on.
//
// weir parses a filter with the library gojq, and compiles it into Go closures that a Machine runs directly on JSON text.
// gojq's interpreter is the fallback. The functions in this file return nil for a path expression that they cannot compile,
// and gojq then runs the assignment. Compiled code can also give up at run time, by calling Machine.fallBack or setting
// Machine.needsFallback. gojq then reruns the entire filter.
//
// jq defines an assignment as listing all paths of the left side and then setting each. Compiled code builds no
// such list. It turns the path expression into nested editFuncs, each of which rewrites the JSON text of one level
// and calls the next for the selected element.
//
// inputPath says where in the document the expression's input comes from: in ".user | .n += 1", it is .user. It is nil if
// that is not a constant path. The compiler uses it to track which fields the filter reads.
func (c *compiler) compileAssignment(q *gojq.Query, inputPath *pathNode) *expr {
	// |= replaces each old value with the first output of the right side. An editFunc returns the new value and whether
	// it changed anything. If the new value is the zero Value, called absent, the element is deleted.
	if q.Op == gojq.OpModify {
		f := firstExpr(c.compileQuery(q.Right, nil)).evalOne
		return c.compileEdit(q.Left, func(m *Machine, old Value) (Value, bool) { return f(m, old), true })
	}
	combine := checkedOperatorFunc(compoundOperators[q.Op], q)
	if combine == nil {
		combine = func(m *Machine, old, v Value) Value {
			if q.Op == gojq.OpUpdateAlt && m.isTrue(old) {
				return old
			}
			return v
		}
	}
	// A register is a variable of the Machine. This one holds the current output of the right side while the edit runs.
	// bindRegister, below, stores each output in it and then runs the edit e.
	register := c.newRegister()
	e := c.compileEdit(q.Left, func(m *Machine, old Value) (Value, bool) { return combine(m, old, m.registers[register]), true })
	if e == nil {
		return nil
	}
	if _, isArithmetic := compoundOperators[q.Op]; isArithmetic && inputPath != nil && constantPath(q.Left) != nil {
		// weir warns about fields that filters read but no line has. Read the left side, and discard the result, only so
		// that a missing field is recorded for that warning.
		e = bindRegister(c.compileQuery(q.Left, inputPath), c.newRegister(), e)
	}
	return bindRegister(c.compileQuery(q.Right, inputPath), register, e)
}

// compilePick compiles pick(q), where q is a list of constant paths.
func (c *compiler) compilePick(q *gojq.Query, inputPath *pathNode) *expr {
	var reads []*expr
	var writes []editFunc
	register := c.newRegister()
	for _, path := range commaOperands(q) {
		if constantPath(path) == nil {
			return nil
		}
		reads = append(reads, c.compileQuery(path, inputPath))
		writes = append(writes, c.editAtPaths(path, func(m *Machine, _ Value) (Value, bool) { return m.registers[register], true }))
	}
	// Each constant path has exactly one value, so this function is called once, with the values of all paths.
	return c.cartesianProduct(reads, func(m *Machine, _ Value, values []Value) Value {
		out := nullValue
		for i, write := range writes {
			m.registers[register] = values[i]
			out, _ = write(m, out)
		}
		return out
	})
}

// compileEdit returns an expression that outputs its input with change applied at the given paths.
func (c *compiler) compileEdit(paths *gojq.Query, change editFunc) *expr {
	apply := c.editAtPaths(paths, change)
	if apply == nil {
		return nil
	}
	return &expr{evalOne: func(m *Machine, in Value) Value {
		if out, _ := apply(m, in); !out.isAbsent() && !m.needsFallback {
			return out
		}
		return m.fallBack()
	}}
}

// editAtPaths returns an edit that applies change at each path of q. jq finds all paths before it changes any,
// whereas edits are applied one after another. Only paths that cannot overlap are therefore supported.
func (c *compiler) editAtPaths(q *gojq.Query, change editFunc) editFunc {
	switch {
	case change == nil || len(q.FuncDefs) > 0 || len(q.Patterns) > 0:
		return nil
	case q.Term != nil:
		return c.editAtTerm(q.Term, change)
	// The case of ".. | selector". bareTerm checks that the left side is just "..", without suffixes.
	case q.Op == gojq.OpPipe && bareTerm(q.Left, gojq.TermTypeRecurse) != nil:
		return c.editAtScalars(q.Right, change)
	case q.Op == gojq.OpPipe:
		return c.editAtPaths(q.Left, c.editAtPaths(q.Right, change))
	case q.Op == gojq.OpComma:
		return c.editAtPathList(q, change)
	}
	return nil
}

// editAtScalars is editAtPaths for ".. | selector". The selector must select only scalars, which cannot overlap.
func (c *compiler) editAtScalars(selector *gojq.Query, change editFunc) (visit editFunc) {
	if !slices.Contains([]string{"nulls", "booleans", "numbers", "strings", "scalars"}, selector.String()) {
		return nil
	}
	leaf := c.editAtPaths(selector, change)
	return func(m *Machine, v Value) (Value, bool) {
		if v.Kind() >= Array { // an array or an object
			return m.editChildren(v, visit)
		}
		return leaf(m, v)
	}
}

// commaOperands splits "a, b, c" into a, b and c.
func commaOperands(q *gojq.Query) []*gojq.Query {
	if q.Op == gojq.OpComma && len(q.FuncDefs) == 0 {
		return append(commaOperands(q.Left), q.Right)
	}
	return []*gojq.Query{q}
}

// editAtPathList is editAtPaths for comma-separated paths. It returns nil if two of them may overlap.
func (c *compiler) editAtPathList(q *gojq.Query, change editFunc) editFunc {
	var edits []editFunc
	var prefixes []string
	for _, path := range commaOperands(q) {
		prefix, e := constantPathPrefix(path), c.editAtPaths(path, change)
		if e == nil || slices.ContainsFunc(prefixes, func(s string) bool { return strings.HasPrefix(s, prefix) || strings.HasPrefix(prefix, s) }) {
			return nil
		}
		edits, prefixes = append(edits, e), append(prefixes, prefix)
	}
	return func(m *Machine, v Value) (_ Value, changed bool) {
		for i := 0; i < len(edits) && m.canContinue(); i++ {
			if out, ok := edits[i](m, v); ok {
				v, changed = out, true
			}
		}
		return v, changed
	}
}

// constantPathPrefix returns a constant path under which lies everything that q reads: for .a.b[0], that is .a.b. The
// result is the concatenation of the quoted names. The empty string stands for the entire input.
func constantPathPrefix(q *gojq.Query) string {
	if q.Op == gojq.OpPipe {
		return constantPathPrefix(q.Left)
	}
	if t := bareTerm(q, gojq.TermTypeQuery); t != nil {
		return constantPathPrefix(t.Query)
	}
	var prefix []byte
	for _, name := range constantPath(q) {
		prefix = append(prefix, name.text...)
	}
	if prefix == nil && q.Term != nil && len(q.Term.SuffixList) > 0 {
		head, last := splitLastSuffix(q.Term)
		if x := last.Index; x != nil && (x.Name != "" || x.Start != nil && bareTerm(x.Start, gojq.TermTypeNumber) != nil) {
			return constantPathPrefix(&gojq.Query{Term: head})
		}
	}
	return string(prefix)
}

// editAtTerm is editAtPaths for a single term.
func (c *compiler) editAtTerm(t *gojq.Term, change editFunc) editFunc {
	if len(t.SuffixList) > 0 {
		head, last := splitLastSuffix(t)
		return c.editAtIndex(head, last.Index, change)
	}
	switch t.Type {
	case gojq.TermTypeIdentity:
		return change
	case gojq.TermTypeQuery:
		return c.editAtPaths(t.Query, change)
	case gojq.TermTypeIndex:
		return c.editAtIndex(&gojq.Term{Type: gojq.TermTypeIdentity}, t.Index, change)
	case gojq.TermTypeFunc:
		return c.editAtCall(t.Func, change)
	}
	return nil
}

// editAtCall is editAtPaths for .[] and .[]?, which the syntax tree holds as calls, and for select and its
// variants.
func (c *compiler) editAtCall(f *gojq.Func, change editFunc) editFunc {
	switch nameAndArity(f) {
	case iterateFuncName + "/0", tryIterateFuncName + "/0":
		return func(m *Machine, v Value) (Value, bool) {
			if v.Kind() >= Array {
				return m.editChildren(v, change)
			}
			// Iterating over a scalar is an error for .[], but not for .[]?. gojq reruns the filter to report it.
			m.needsFallback = m.needsFallback || f.Name == iterateFuncName
			return v, false
		}
	case "select/1", "values/0", "nulls/0", "booleans/0", "numbers/0", "strings/0", "arrays/0", "objects/0", "scalars/0":
		selected := atMostOneOutput(c.compileQuery(callQuery(f.Name, f.Args...), nil))
		return func(m *Machine, v Value) (Value, bool) {
			if selected(m, v).isAbsent() {
				return v, false
			}
			return change(m, v)
		}
	}
	return nil
}

// editAtIndex is editAtPaths for head[x]. Slices are not supported.
func (c *compiler) editAtIndex(head *gojq.Term, x *gojq.Index, change editFunc) editFunc {
	if x == nil || x.IsSlice {
		return nil
	}
	if name, ok := constantName(x); ok {
		key := Value{text: appendQuoted(nil, name)}
		return c.editAtTerm(head, func(m *Machine, v Value) (Value, bool) { return m.editMember(v, key, change) })
	}
	q := x.Start
	if x.Str != nil {
		q = stringQuery(x.Str)
	}
	index, register := atMostOneOutput(c.compileQuery(q, nil)), c.newRegister()
	editHead := c.editAtTerm(head, func(m *Machine, v Value) (Value, bool) {
		return m.editMemberOrItem(v, m.registers[register], change)
	})
	if editHead == nil {
		return nil
	}
	return func(m *Machine, v Value) (Value, bool) {
		if m.registers[register] = index(m, v); m.registers[register].isAbsent() {
			return v, false
		}
		return editHead(m, v)
	}
}
