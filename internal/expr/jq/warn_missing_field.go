package jq

// In jq, a misspelled field is silently null. This file detects fields that filters read but that no line has, so
// that weir can warn about them.
//
// A Program is a list of compiled filters, and a Machine runs them on one goroutine. What its compiled code cannot handle
// is left to gojq, a jq interpreter, whose parser also provides the syntax trees.
//
// WatchFields collects the constant paths, such as .user.id, from those trees. A Machine's scanner locates these paths in
// each line. Each time the Machine has run a filter, it checks which of them the line had. Once it has seen a field it
// stops checking it, so the field costs nothing more.

import (
	"slices"
	"sync"

	"github.com/itchyny/gojq"

	"weir/internal/base/fieldpath"
)

// fieldUsage describes how an expression depends on the fields that it reads.
type fieldUsage struct {
	optional    bool // the expression allows for a missing field, as .a // 0 does
	conditional bool // the expression runs only for some lines
}

// A watchedField is a field that a filter reads. All Machines of a Program share it.
type watchedField struct {
	fieldUsage
	node        *pathNode     // identifies the field to the scanner
	parent      *watchedField // the field that contains this one, such as .user for .user.id
	path        string        // in jq syntax; "" for the line itself
	firstFilter int           // the index of the first filter that reads the field

	mu    sync.Mutex
	count fieldpath.Count // the lines that lacked the field when it was read; protected by mu
}

// WatchFields enables the tracking of missing fields, which Missing reports. Call it before NewMachine.
func (p *Program) WatchFields() {
	root := &watchedField{node: &p.rootPath}
	for i, f := range p.filters {
		// f.fallback is the filter as prepared for gojq. Only that form retains the syntax tree.
		fieldFinder{program: p, filter: i}.visitQuery(f.fallback.query, root)
	}
	p.watchedFields = slices.DeleteFunc(p.watchedFields, func(w *watchedField) bool { return w.optional })
}

// Missing returns, for each watched field, how many lines lacked it. It implements fieldpath.MissingCounter.
func (p *Program) Missing() (counts []fieldpath.Count) {
	for _, w := range p.watchedFields {
		w.mu.Lock()
		counts = append(counts, w.count)
		w.mu.Unlock()
	}
	return counts
}

// countMissingField counts the current line if the filter read w and the line lacks it. It reports whether this or an
// earlier line had the field.
func (m *Machine) countMissingField(w *watchedField) bool {
	spans := m.scanner.spans // the byte range of each path's value in the line; empty if the line lacks it
	found := spans[w.node.index].end > 0
	// Count a line only once, for the first filter that reads the field. If the read is conditional, it must really have
	// happened. The compiled code sets pathWasMissing when it looks a path up and does not find it.
	filterReadIt := w.firstFilter == m.currentFilter && (!w.conditional || m.pathWasMissing[w.node.index])
	m.pathWasMissing[w.node.index] = false
	// Count only the outermost field that is missing: if .a is missing, .a.b is not counted.
	if !found && (!filterReadIt || w.parent.path != "" && spans[w.parent.node.index].end == 0) {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if found || w.count.Found {
		// One line with the field rules out a misspelling. Reset the counts, and keep only the field's description.
		w.count = fieldpath.Count{What: w.count.What, Found: true}
		return true
	}
	w.count.Lines++
	w.count.Missing++
	// Search the first few such lines for a field with a similar name, which the warning then suggests.
	if w.count.WantsSample() {
		w.count.Near = fieldpath.SuggestPath(w.path, m.document.text)
	}
	return false
}

// A fieldFinder walks the syntax tree of a filter and registers the constant paths that it reads. Each visit method
// takes the field that is the expression's input, and returns the field that is its output. nil stands for any
// value that is not a field of the line.
type fieldFinder struct {
	fieldUsage
	program *Program
	filter  int
}

// withOptional returns a copy of f that, if cond is true, treats the fields that it finds as optional.
func (f fieldFinder) withOptional(cond bool) fieldFinder {
	f.optional = f.optional || cond
	return f
}

// withConditional returns a copy of f that, if cond is true, treats the fields that it finds as conditional.
func (f fieldFinder) withConditional(cond bool) fieldFinder {
	f.conditional = f.conditional || cond
	return f
}

// markOptional records that the filter tests for the presence of w, so neither w nor its parents are reported.
func markOptional(w *watchedField) {
	for ; w != nil; w = w.parent {
		w.optional = true
	}
}

func (f fieldFinder) visitQuery(q *gojq.Query, in *watchedField) *watchedField {
	if q == nil || in == nil {
		return nil
	}
	if q.Term != nil {
		return f.visitPath(q.Term, in)
	}
	switch q.Op {
	case gojq.OpPipe:
		out := f.visitQuery(q.Left, in)
		if len(q.Patterns) > 0 { // The query is `left as $x | right`, so right gets the same input as left.
			markOptional(out) // Uses of the variable are not tracked, and one of them may allow for a missing field.
			out = in
		}
		// Unless the left side is a plain path, it may have no output for some lines, as select does.
		return f.withConditional(constantPath(q.Left) == nil).visitQuery(q.Right, out)
	case gojq.OpAlt: // left // right
		markOptional(f.withOptional(true).visitQuery(q.Left, in))
	case gojq.OpAnd, gojq.OpOr:
		markOptional(f.visitQuery(q.Left, in))
		markOptional(f.withConditional(true).visitQuery(q.Right, in))
	case gojq.OpAssign, gojq.OpUpdateAdd, gojq.OpUpdateAlt: // An assignment may create the field on its left, so only its right side is visited.
		f.visitQuery(q.Right, in)
	case gojq.OpModify: // left |= right may also create its field, and the input of right is not the line.
	default:
		left, right := f.visitQuery(q.Left, in), f.visitQuery(q.Right, in)
		// A comparison with the literal null tests whether the field is present.
		if bareTerm(q.Left, gojq.TermTypeNull) != nil || bareTerm(q.Right, gojq.TermTypeNull) != nil {
			markOptional(left)
			markOptional(right)
		}
	}
	return nil
}

// visitPath visits a term and its suffixes.
func (f fieldFinder) visitPath(t *gojq.Term, in *watchedField) *watchedField {
	f = f.withOptional(slices.ContainsFunc(t.SuffixList, func(s *gojq.Suffix) bool { return s.Optional }))
	out := f.visitTerm(t, in)
	for _, s := range t.SuffixList {
		out = f.visitIndex(s.Index, out)
	}
	return out
}

func (f fieldFinder) visitTerm(t *gojq.Term, in *watchedField) *watchedField {
	switch t.Type {
	case gojq.TermTypeIdentity:
		return in
	case gojq.TermTypeIndex:
		return f.visitIndex(t.Index, in)
	case gojq.TermTypeQuery:
		return f.visitQuery(t.Query, in)
	case gojq.TermTypeArray:
		f.visitQuery(t.Array.Query, in)
	case gojq.TermTypeString:
		for _, q := range t.Str.Queries {
			f.visitQuery(q, in)
		}
	case gojq.TermTypeObject:
		for _, kv := range t.Object.KeyVals {
			if kv.Val == nil && kv.Key != "" && kv.Key[0] != '$' {
				f.visitIndex(&gojq.Index{Name: kv.Key}, in)
			}
			f.visitQuery(kv.Val, in)
		}
	case gojq.TermTypeIf:
		markOptional(f.visitQuery(t.If.Cond, in))
		f.withConditional(true).visitQuery(t.If.Then, in)
		f.withConditional(true).visitQuery(t.If.Else, in)
	case gojq.TermTypeFunc:
		switch nameAndArity(t.Func) {
		case "select/1":
			markOptional(f.visitQuery(t.Func.Args[0], in))
			return in
		// These functions accept a missing field. The last is the call into which weir rewrites the syntax .[]?.
		case "not/0", "type/0", "values/0", "nulls/0", "numbers/0", "strings/0", "arrays/0", "objects/0", tryIterateFuncName + "/0":
			markOptional(in)
		}
	}
	return nil
}

// visitIndex returns the member that x selects from in, and registers it if it is new. It returns nil unless x is a
// constant name.
func (f fieldFinder) visitIndex(x *gojq.Index, in *watchedField) *watchedField {
	if x == nil || in == nil {
		return nil
	}
	name, ok := constantName(x)
	if !ok {
		return nil
	}
	p := f.program
	node := p.childPath(in.node, name)
	i := slices.IndexFunc(p.watchedFields, func(w *watchedField) bool { return w.node == node })
	if i < 0 {
		i = len(p.watchedFields)
		path := in.path + fieldpath.JQSelector(name)
		p.watchedFields = append(p.watchedFields, &watchedField{fieldUsage: f.fieldUsage, node: node, parent: in,
			path: path, firstFilter: f.filter, count: fieldpath.Count{What: "the field " + path}})
	}
	if f.optional {
		markOptional(p.watchedFields[i])
	}
	return p.watchedFields[i]
}
