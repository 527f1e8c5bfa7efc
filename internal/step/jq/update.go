package jq

import (
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// constantPath returns the names of a path such as .a.b, or nil.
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

// updates gives the operator within each of += -= *= /= %=.
var updates = map[gojq.Operator]gojq.Operator{
	gojq.OpUpdateAdd: gojq.OpAdd, gojq.OpUpdateSub: gojq.OpSub, gojq.OpUpdateMul: gojq.OpMul,
	gojq.OpUpdateDiv: gojq.OpDiv, gojq.OpUpdateMod: gojq.OpMod,
}

// assignment compiles =, |= and the like.
func (c *compiler) assignment(q *gojq.Query, at *place) *expr {
	if q.Op == gojq.OpModify {
		f := firstOf(c.query(q.Right, nil)).one
		return c.editing(q.Left, func(m *Machine, old Value) (Value, bool) { return f(m, old), true })
	}
	combine := operator(updates[q.Op])
	if combine == nil {
		combine = func(_ *Machine, old, v Value) Value {
			if q.Op == gojq.OpUpdateAlt && old.Truthy() {
				return old
			}
			return v
		}
	}
	slot := c.slot()
	e := c.editing(q.Left, func(m *Machine, old Value) (Value, bool) { return combine(m, old, m.slots[slot]), true })
	if e == nil {
		return nil
	}
	if _, computes := updates[q.Op]; computes && at != nil && constantPath(q.Left) != nil {
		e = bind(c.query(q.Left, at), c.slot(), e) // This notes a field that is missing.
	}
	return bind(c.query(q.Right, at), slot, e)
}

// picking compiles pick of constant paths.
func (c *compiler) picking(q *gojq.Query, at *place) *expr {
	var reads []*expr
	var writes []edit
	slot := c.slot()
	for _, path := range commaParts(q) {
		if constantPath(path) == nil {
			return nil
		}
		reads = append(reads, c.query(path, at))
		writes = append(writes, c.along(path, func(m *Machine, _ Value) (Value, bool) { return m.slots[slot], true }))
	}
	return c.product(reads, func(m *Machine, _ Value, values []Value) Value {
		out := null
		for i, write := range writes {
			m.slots[slot] = values[i]
			out, _ = write(m, out)
		}
		return out
	})
}

func (c *compiler) editing(paths *gojq.Query, change edit) *expr {
	apply := c.along(paths, change)
	if apply == nil {
		return nil
	}
	return &expr{one: func(m *Machine, in Value) Value {
		if out, _ := apply(m, in); !out.none() && !m.odd {
			return out
		}
		return m.giveUp()
	}}
}

// along makes the edit that applies another at the paths of q. jq finds all paths before it changes any, so they must not overlap.
func (c *compiler) along(q *gojq.Query, change edit) edit {
	switch {
	case change == nil || len(q.FuncDefs) > 0 || len(q.Patterns) > 0:
		return nil
	case q.Term != nil:
		return c.alongTerm(q.Term, change)
	case q.Op == gojq.OpPipe && bare(q.Left, gojq.TermTypeRecurse) != nil:
		return c.alongScalars(q.Right, change)
	case q.Op == gojq.OpPipe:
		return c.along(q.Left, c.along(q.Right, change))
	case q.Op == gojq.OpComma:
		return c.alongAll(q, change)
	}
	return nil
}

// alongScalars follows ".. | selector" if that selects only scalars, which do not contain each other.
func (c *compiler) alongScalars(selector *gojq.Query, change edit) (visit edit) {
	if !slices.Contains([]string{"nulls", "booleans", "numbers", "strings", "scalars"}, selector.String()) {
		return nil
	}
	leaf := c.along(selector, change)
	return func(m *Machine, v Value) (Value, bool) {
		if v.Kind() >= Array {
			return m.editChildren(v, visit)
		}
		return leaf(m, v)
	}
}

func commaParts(q *gojq.Query) []*gojq.Query {
	if q.Op == gojq.OpComma && len(q.FuncDefs) == 0 {
		return append(commaParts(q.Left), q.Right)
	}
	return []*gojq.Query{q}
}

// alongAll follows paths with commas between them.
func (c *compiler) alongAll(q *gojq.Query, change edit) edit {
	var edits []edit
	var starts []string
	for _, path := range commaParts(q) {
		start, e := pathStart(path), c.along(path, change)
		if e == nil || slices.ContainsFunc(starts, func(s string) bool { return strings.HasPrefix(s, start) || strings.HasPrefix(start, s) }) {
			return nil
		}
		edits, starts = append(edits, e), append(starts, start)
	}
	return func(m *Machine, v Value) (_ Value, changed bool) {
		for i := 0; i < len(edits) && m.going(); i++ {
			if out, ok := edits[i](m, v); ok {
				v, changed = out, true
			}
		}
		return v, changed
	}
}

// pathStart returns the quoted names of a constant path outside which q reads nothing.
func pathStart(q *gojq.Query) string {
	if q.Op == gojq.OpPipe {
		return pathStart(q.Left)
	}
	if t := bare(q, gojq.TermTypeQuery); t != nil {
		return pathStart(t.Query)
	}
	var start []byte
	for _, name := range constantPath(q) {
		start = append(start, name.text...)
	}
	if start == nil && q.Term != nil && len(q.Term.SuffixList) > 0 {
		head, last := cutSuffix(q.Term)
		if x := last.Index; x != nil && (x.Name != "" || x.Start != nil && bare(x.Start, gojq.TermTypeNumber) != nil) {
			return pathStart(&gojq.Query{Term: head})
		}
	}
	return string(start)
}

func (c *compiler) alongTerm(t *gojq.Term, change edit) edit {
	if len(t.SuffixList) > 0 {
		head, last := cutSuffix(t)
		return c.alongIndex(head, last.Index, change)
	}
	switch t.Type {
	case gojq.TermTypeIdentity:
		return change
	case gojq.TermTypeQuery:
		return c.along(t.Query, change)
	case gojq.TermTypeIndex:
		return c.alongIndex(&gojq.Term{Type: gojq.TermTypeIdentity}, t.Index, change)
	case gojq.TermTypeFunc:
		return c.alongCall(t.Func, change)
	}
	return nil
}

func (c *compiler) alongCall(f *gojq.Func, change edit) edit {
	switch signature(f) {
	case eachName + "/0", eachOrNoneName + "/0":
		return func(m *Machine, v Value) (Value, bool) {
			if v.Kind() >= Array {
				return m.editChildren(v, change)
			}
			m.odd = m.odd || f.Name == eachName
			return v, false
		}
	case "select/1", "values/0", "nulls/0", "booleans/0", "numbers/0", "strings/0", "arrays/0", "objects/0", "scalars/0":
		selected := single(c.query(calling(f.Name, f.Args...), nil))
		return func(m *Machine, v Value) (Value, bool) {
			if selected(m, v).none() {
				return v, false
			}
			return change(m, v)
		}
	}
	return nil
}

// alongIndex follows head[x].
func (c *compiler) alongIndex(head *gojq.Term, x *gojq.Index, change edit) edit {
	if x == nil || x.IsSlice {
		return nil
	}
	if name, ok := constantName(x); ok {
		key := Value{text: appendQuoted(nil, name)}
		return c.alongTerm(head, func(m *Machine, v Value) (Value, bool) { return m.editMember(v, key, change) })
	}
	q := x.Start
	if x.Str != nil {
		q = stringQuery(x.Str)
	}
	index, slot := single(c.query(q, nil)), c.slot()
	rest := c.alongTerm(head, func(m *Machine, v Value) (Value, bool) {
		return m.editAt(v, m.slots[slot], change)
	})
	if rest == nil {
		return nil
	}
	return func(m *Machine, v Value) (Value, bool) {
		if m.slots[slot] = index(m, v); m.slots[slot].none() {
			return v, false
		}
		return rest(m, v)
	}
}
