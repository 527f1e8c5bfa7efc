package jq

import (
	"bytes"
	"unicode/utf8"

	"github.com/itchyny/gojq"
)

// suffix compiles a term that ends in an index or in a question mark.
func (c *compiler) suffix(t *gojq.Term, at *place) *expr {
	head, last := cutSuffix(t)
	if last.Index != nil {
		return c.index(head, last.Index, at)
	}
	// The question mark covers only the last step of a path.
	before := identity(at)
	if len(head.SuffixList) > 0 {
		if rest, step := cutSuffix(head); step.Index != nil {
			before, head = c.query(&gojq.Query{Term: rest}, at), &gojq.Term{Type: gojq.TermTypeIndex, Index: step.Index}
		}
	}
	if head.Type == gojq.TermTypeIndex && len(head.SuffixList) == 0 {
		if name, ok := constantName(head.Index); ok {
			return pipe(before, c.member(name, before.at, true))
		}
	}
	try := &gojq.Term{Type: gojq.TermTypeTry, Try: &gojq.Try{Body: &gojq.Query{Term: head}}}
	return pipe(before, c.query(&gojq.Query{Term: try}, before.at))
}

func cutSuffix(t *gojq.Term) (*gojq.Term, *gojq.Suffix) {
	head, n := *t, len(t.SuffixList)-1
	head.SuffixList = t.SuffixList[:n]
	return &head, t.SuffixList[n]
}

// bare returns the term that q consists of, if it has the given type and no suffix.
func bare(q *gojq.Query, kind gojq.TermType) *gojq.Term {
	if len(q.FuncDefs) > 0 || q.Term == nil || q.Term.Type != kind || len(q.Term.SuffixList) > 0 {
		return nil
	}
	return q.Term
}

func constantString(q *gojq.Query) (string, bool) {
	if t := bare(q, gojq.TermTypeString); t != nil && t.Str.Queries == nil {
		return t.Str.Str, true
	}
	return "", false
}

// constantName returns the a of .a, ."a" and .["a"].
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

// index compiles head[x]. A nil head is the input.
func (c *compiler) index(head *gojq.Term, x *gojq.Index, at *place) *expr {
	subject := identity(at)
	if head != nil {
		subject = c.query(&gojq.Query{Term: head}, at)
	}
	if name, ok := constantName(x); ok {
		if head == nil {
			return c.member(name, at, false)
		}
		return pipe(subject, c.member(name, subject.at, false))
	}
	if x.Str != nil {
		return c.operation(subject, c.query(stringQuery(x.Str), at), element)
	}
	if !x.IsSlice {
		return c.operation(subject, c.query(x.Start, at), element)
	}
	operands := []*expr{constant(null), constant(null), subject}
	for i, bound := range []*gojq.Query{x.Start, x.End} {
		if bound != nil {
			operands[i] = c.query(bound, at)
		}
	}
	return c.product(operands, func(m *Machine, _ Value, v []Value) Value { return slice(m, v[2], v[0], v[1]) })
}

func stringQuery(s *gojq.String) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeString, Str: s}}
}

// member compiles .name. If the place of the input is known, the scanner finds the member.
func (c *compiler) member(name string, at *place, optional bool) *expr {
	noObject := func(m *Machine, in Value) Value {
		if in.Kind() == Null {
			return null
		}
		m.odd = m.odd || !optional
		return Value{}
	}
	if at == nil {
		content := []byte(name)
		return &expr{one: func(m *Machine, in Value) Value {
			if in.Kind() != Object {
				return noObject(m, in)
			}
			return orNull(m.lookup(in, content))
		}}
	}
	p := c.program.below(at, name)
	above, index := at.index, p.index
	return &expr{at: p, one: func(m *Machine, in Value) Value {
		if in.Kind() != Object {
			return noObject(m, in)
		}
		s := m.scanner.spans[index]
		if s.start <= m.scanner.spans[above].start {
			m.lacked[index] = true
			return null
		}
		return Value{m.scanner.line[s.start:s.end], in.flags &^ verbatim}
	}}
}

// below returns the place of a member, which it adds if it is new.
func (p *Program) below(at *place, name string) *place {
	member := at.find([]byte(name))
	if member == nil {
		p.places++
		member = &place{name: name, index: p.places}
		at.members = append(at.members, member)
		at.lengths |= 1 << (len(name) % 64)
	}
	return member
}

func orNull(v Value) Value {
	if v.none() {
		return null
	}
	return v
}

// lookup returns the last member of an object that has the name, or no value.
func (m *Machine) lookup(object Value, name []byte) (found Value) {
	m.search(object)
	b := object.text
	escapes := object.flags&escaped != 0 || !isPlain(name)
	for i := skipSeparator(b, 1); b[i] == '"'; i = skipSeparator(b, i) {
		end := skipString(b, i)
		key := b[i+1 : end-1]
		if escapes && len(key) >= len(name) {
			key = m.content(object.part(i, end))
		}
		start := skipSeparator(b, end)
		if i = skipValue(b, start); bytes.Equal(key, name) {
			found = object.part(start, i)
			if object.flags&tidy != 0 {
				break
			}
		}
	}
	return found
}

// element is v[index].
func element(m *Machine, v, index Value) Value {
	switch kind := index.Kind(); {
	case v.Kind() == Null && (kind == String || kind == Number):
		return null
	case v.Kind() == Object && kind == String:
		return orNull(m.lookup(v, m.content(index)))
	case v.Kind() != Array:
		return m.giveUp()
	}
	n := len(v.text) // more than the items, and enough for an index from the start
	if index.text[0] == '-' {
		m.search(v)
		n = count(v)
	}
	want, ok := position(index, n)
	if !ok {
		return m.giveUp()
	}
	if want < 0 {
		return null
	}
	at := &cursor{offset: 1}
	if want > nearItems {
		at = m.cursorBefore(v, want)
	}
	for {
		item, end := v.next(at.offset)
		m.searchLeft -= int64(end - at.offset - len(item.text)) // blanks
		if m.search(item); item.none() || at.index == want {
			return orNull(item)
		}
		at.index, at.offset = at.index+1, end
	}
}

// nearItems is how many items are read again rather than remembered.
const nearItems = 4

// A cursor is where an item of an array was last found, so that a loop over .[$i] does not start anew each time.
type cursor struct {
	array         *byte
	index, offset int
}

// cursorBefore returns the nearest cursor in v that has not passed an index. A new one replaces the oldest.
func (m *Machine) cursorBefore(v Value, index int) (nearest *cursor) {
	for i := range m.cursors {
		if c := &m.cursors[i]; c.array == &v.text[0] && c.index <= index && (nearest == nil || c.index > nearest.index) {
			nearest = c
		}
	}
	if nearest != nil {
		return nearest
	}
	copy(m.cursors[1:], m.cursors[:])
	m.cursors[0] = cursor{array: &v.text[0], offset: 1}
	return &m.cursors[0]
}

func count(array Value) (n int) {
	for item, i := array.next(1); !item.none(); item, i = array.next(i) {
		n++
	}
	return n
}

// iterate is .[].
func iterate(m *Machine, v Value) {
	switch v.Kind() {
	case Array:
		for item, i := v.next(1); !item.none(); item, i = v.next(i) {
			m.push(item)
		}
	case Object:
		for _, member := range m.listed(v) {
			m.push(member.value)
		}
	default:
		m.odd = true
	}
}

// slice is v[from:to].
func slice(m *Machine, v, from, to Value) Value {
	switch v.Kind() {
	case Null:
		return null
	case String:
		if s := v.inner(); isPlain(s) {
			start, end := m.bounds(from, to, len(s))
			made := len(m.scratch)
			m.scratch = appendPlain(m.scratch, s[start:end])
			return m.made(made, 0)
		}
		s := m.content(v)
		start, end := m.bounds(from, to, utf8.RuneCount(s))
		s = s[runeOffset(s, start):]
		return m.quote(s[:runeOffset(s, end-start)])
	case Array:
		m.search(v)
		base := len(m.stack)
		iterate(m, v)
		start, end := m.bounds(from, to, len(m.stack)-base)
		v, m.stack = array(m, m.stack[base+start:base+end]), m.stack[:base]
		return v
	}
	return m.giveUp()
}

func (m *Machine) bounds(from, to Value, n int) (start, end int) {
	startOK, endOK := true, true
	if from.Kind() != Null {
		start, startOK = position(from, n)
	}
	if end = n; to.Kind() != Null {
		end, endOK = position(to, n)
	}
	m.odd = m.odd || !startOK || !endOK
	return max(start, 0), max(start, end, 0)
}

func runeOffset(s []byte, runes int) (offset int) {
	for range runes {
		_, size := utf8.DecodeRune(s[offset:])
		offset += size
	}
	return offset
}
