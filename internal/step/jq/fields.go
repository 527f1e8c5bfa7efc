package jq

// This file finds the fields that filters read and that no line has. A field costs nothing once a line has had it.

import (
	"slices"
	"sync"

	"github.com/itchyny/gojq"

	"weir/internal/base/fieldpath"
)

// A need says how an expression depends on the fields that it reads.
type need struct {
	optional    bool // It expects that they may be missing, as .a // 0 does.
	conditional bool // It runs only for some lines.
}

// A wanted is a field that a filter reads.
type wanted struct {
	need
	place  *place
	above  *wanted
	path   string
	filter int // the first that reads it

	mu    sync.Mutex
	count fieldpath.Count // of the lines in which it was read in vain
}

// WatchFields has Machines look for the fields that Missing reports. Call it before Machine.
func (p *Program) WatchFields() {
	root := &wanted{place: &p.root}
	for i, f := range p.filters {
		fieldFinder{program: p, filter: i}.query(f.whole.query, root)
	}
	p.wanted = slices.DeleteFunc(p.wanted, func(w *wanted) bool { return w.optional })
}

// Missing implements fieldpath.MissingCounter.
func (p *Program) Missing() (counts []fieldpath.Count) {
	for _, w := range p.wanted {
		w.mu.Lock()
		counts = append(counts, w.count)
		w.mu.Unlock()
	}
	return counts
}

// countField accounts for a field after a Run, and reports whether the line has it.
func (m *Machine) countField(w *wanted) bool {
	spans := m.scanner.spans
	found := spans[w.place.index].end > 0
	read := w.filter == m.running && (!w.conditional || m.lacked[w.place.index])
	m.lacked[w.place.index] = false
	if !found && (!read || w.above.path != "" && spans[w.above.place.index].end == 0) { // Only the first missing step of a path counts.
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if found || w.count.Found {
		w.count = fieldpath.Count{What: w.count.What, Found: true}
		return true
	}
	w.count.Lines++
	w.count.Missing++
	if w.count.WantsSample() {
		w.count.Near = fieldpath.SuggestPath(w.path, m.document.text)
	}
	return false
}

// A fieldFinder follows the constant paths of a filter. Its methods take the field that is their input, and return the one that is
// their output. nil stands for any other value.
type fieldFinder struct {
	need
	program *Program
	filter  int
}

func (f fieldFinder) optionalIf(is bool) fieldFinder {
	f.optional = f.optional || is
	return f
}

func (f fieldFinder) conditionalIf(is bool) fieldFinder {
	f.conditional = f.conditional || is
	return f
}

// tolerate notes that the filter tests whether a field is there.
func tolerate(w *wanted) {
	for ; w != nil; w = w.above {
		w.optional = true
	}
}

func (f fieldFinder) query(q *gojq.Query, in *wanted) *wanted {
	if q == nil || in == nil {
		return nil
	}
	if q.Term != nil {
		return f.path(q.Term, in)
	}
	switch q.Op {
	case gojq.OpPipe:
		out := f.query(q.Left, in)
		if len(q.Patterns) > 0 {
			tolerate(out) // The uses of a variable are not followed.
			out = in
		}
		return f.conditionalIf(constantPath(q.Left) == nil).query(q.Right, out)
	case gojq.OpAlt:
		tolerate(f.optionalIf(true).query(q.Left, in))
	case gojq.OpAnd, gojq.OpOr:
		tolerate(f.query(q.Left, in))
		tolerate(f.conditionalIf(true).query(q.Right, in))
	case gojq.OpAssign, gojq.OpUpdateAdd, gojq.OpUpdateAlt:
		f.query(q.Right, in)
	case gojq.OpModify:
	default:
		left, right := f.query(q.Left, in), f.query(q.Right, in)
		if bare(q.Left, gojq.TermTypeNull) != nil || bare(q.Right, gojq.TermTypeNull) != nil {
			tolerate(left)
			tolerate(right)
		}
	}
	return nil
}

// path follows a term and its suffixes.
func (f fieldFinder) path(t *gojq.Term, in *wanted) *wanted {
	f = f.optionalIf(slices.ContainsFunc(t.SuffixList, func(s *gojq.Suffix) bool { return s.Optional }))
	out := f.term(t, in)
	for _, s := range t.SuffixList {
		out = f.index(s.Index, out)
	}
	return out
}

func (f fieldFinder) term(t *gojq.Term, in *wanted) *wanted {
	switch t.Type {
	case gojq.TermTypeIdentity:
		return in
	case gojq.TermTypeIndex:
		return f.index(t.Index, in)
	case gojq.TermTypeQuery:
		return f.query(t.Query, in)
	case gojq.TermTypeArray:
		f.query(t.Array.Query, in)
	case gojq.TermTypeString:
		for _, q := range t.Str.Queries {
			f.query(q, in)
		}
	case gojq.TermTypeObject:
		for _, kv := range t.Object.KeyVals {
			if kv.Val == nil && kv.Key != "" && kv.Key[0] != '$' {
				f.index(&gojq.Index{Name: kv.Key}, in)
			}
			f.query(kv.Val, in)
		}
	case gojq.TermTypeIf:
		tolerate(f.query(t.If.Cond, in))
		f.conditionalIf(true).query(t.If.Then, in)
		f.conditionalIf(true).query(t.If.Else, in)
	case gojq.TermTypeFunc:
		switch signature(t.Func) {
		case "select/1":
			tolerate(f.query(t.Func.Args[0], in))
			return in
		case "not/0", "type/0", "values/0", "nulls/0", "numbers/0", "strings/0", "arrays/0", "objects/0", eachOrNoneName + "/0":
			tolerate(in)
		}
	}
	return nil
}

func (f fieldFinder) index(x *gojq.Index, in *wanted) *wanted {
	if x == nil || in == nil {
		return nil
	}
	name, ok := constantName(x)
	if !ok {
		return nil
	}
	p := f.program
	at := p.below(in.place, name)
	i := slices.IndexFunc(p.wanted, func(w *wanted) bool { return w.place == at })
	if i < 0 {
		i = len(p.wanted)
		path := in.path + fieldpath.JQSelector(name)
		p.wanted = append(p.wanted, &wanted{need: f.need, place: at, above: in, path: path, filter: f.filter, count: fieldpath.Count{What: "the field " + path}})
	}
	if f.optional {
		tolerate(p.wanted[i])
	}
	return p.wanted[i]
}
