package jq

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/itchyny/gojq"
)

// membersMax is the size of the largest object that compiled code takes apart. Finding duplicates is quadratic at worst.
const membersMax = 2048

// A member of an object that is being changed. Its name is in normal form, so equal names have equal bytes.
type member struct{ name, value Value }

func array(m *Machine, items []Value) Value {
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	for _, item := range items {
		m.write(item)
		m.scratch = append(m.scratch, ',')
	}
	m.scratch = closed(m.scratch, ']')
	return m.made(start, floating)
}

// object compiles {…}.
func (c *compiler) object(o *gojq.Object, at *place) *expr {
	var operands, values []*expr
	var labels [][]byte // of the names, while they are constant and distinct
	for _, kv := range o.KeyVals {
		var name, value *expr
		key, fixed := constantKey(kv)
		switch {
		case fixed:
			name = literal(key)
			label := append(appendQuoted(nil, key), ':')
			if !slices.ContainsFunc(labels, func(l []byte) bool { return bytes.Equal(l, label) }) {
				labels = append(labels, label)
			}
		case kv.Val == nil:
			return nil
		case kv.KeyString != nil:
			name = c.query(stringQuery(kv.KeyString), at)
		case kv.KeyQuery != nil:
			name = c.query(kv.KeyQuery, at)
		default:
			name = c.variable(kv.Key)
		}
		switch {
		case kv.Val != nil:
			value = c.query(kv.Val, at)
		case kv.Key == "$"+key:
			value = c.variable(kv.Key)
		default:
			value = c.member(key, at, false)
		}
		operands, values = append(operands, name, value), append(values, value)
	}
	if len(labels) < len(values) {
		return c.product(operands, computedObject)
	}
	return c.product(values, func(m *Machine, _ Value, values []Value) Value {
		start := len(m.scratch)
		b := append(m.scratch, '{')
		for i, label := range labels {
			if b = append(values[i].appendNormal(append(b, label...)), ','); len(b) > m.scratchMax {
				break
			}
		}
		m.scratch = closed(b, '}')
		return m.made(start, floating|tidy)
	})
}

// constantKey returns the a of {a}, {"a"}, {$a}, {a: …} and {"a": …}.
func constantKey(kv *gojq.ObjectKeyVal) (string, bool) {
	switch {
	case kv.KeyString != nil:
		return kv.KeyString.Str, kv.KeyString.Queries == nil
	case kv.Key == "":
		return "", false
	case kv.Key[0] == '$':
		return kv.Key[1:], kv.Val == nil
	}
	return kv.Key, true
}

// computedObject takes names and values in turns.
func computedObject(m *Machine, _ Value, operands []Value) Value {
	base := len(m.members)
	for i := 0; i < len(operands); i += 2 {
		if operands[i].Kind() != String {
			m.odd = true
			break
		}
		m.put(base, m.normal(operands[i]), operands[i+1])
	}
	return m.assemble(base)
}

func (m *Machine) normal(name Value) Value {
	if name.flags&escaped == 0 || bytes.IndexByte(name.text, '\\') < 0 {
		return Value{text: name.text}
	}
	start := len(m.scratch)
	m.write(name)
	return m.made(start, 0)
}

// find returns the index of a name in m.members from base on, or -1.
func (m *Machine) find(base int, name Value) int {
	for i := base; i < len(m.members); i++ {
		if bytes.Equal(m.members[i].name.text, name.text) {
			return i
		}
	}
	return -1
}

// put sets a member of the object that starts at base in m.members. A new one goes last.
func (m *Machine) put(base int, name, value Value) {
	if i := m.find(base, name); i >= 0 {
		m.members[i].value = value
	} else {
		m.members = append(m.members, member{name, value})
	}
}

// spread puts the members of objects on m.members, and returns where they start. Of equal names the first gives
// the position and the last the value.
func (m *Machine) spread(objects ...Value) (base int) {
	base = len(m.members)
	var seen [64]uint64 // a Bloom filter, which spares most names the search
	for _, object := range objects {
		b := object.text
		for i := skipSeparator(b, 1); b[i] == '"' && !m.odd; i = skipSeparator(b, i) {
			end := skipString(b, i)
			name, start := object.part(i, end), skipSeparator(b, end)
			i = skipValue(b, start)
			value := object.part(start, i)
			if name.flags&escaped != 0 {
				name = m.normal(name)
			}
			var hash uint
			for _, c := range name.text {
				hash = hash*31 + uint(c)
			}
			if bucket, bit := &seen[hash/64%64], uint64(1)<<(hash%64); *bucket&bit == 0 {
				*bucket |= bit
				m.members = append(m.members, member{name, value})
			} else {
				m.put(base, name, value)
			}
			m.odd = m.odd || len(m.members)-base > membersMax
		}
	}
	return base
}

// listed returns the members of an object. They are valid until the next use of m.members.
func (m *Machine) listed(object Value) []member {
	base := m.spread(object)
	members := m.members[base:]
	if m.members = m.members[:base]; m.odd {
		return nil
	}
	return members
}

func (m *Machine) sorted(object Value) []member {
	members := m.listed(object)
	slices.SortFunc(members, func(a, b member) int { return m.compare(a.name, b.name) })
	return members
}

// assemble takes the members from base on off m.members, and makes an object of them.
func (m *Machine) assemble(base int) Value {
	members := m.members[base:]
	if m.members = m.members[:base]; m.odd {
		return Value{}
	}
	start := len(m.scratch)
	b := append(m.scratch, '{')
	for i := 0; i < len(members) && len(b) <= m.scratchMax; i++ {
		b = append(members[i].value.appendNormal(append(append(b, members[i].name.text...), ':')), ',')
	}
	m.scratch = closed(b, '}')
	return m.made(start, floating|tidy)
}

func toEntries(m *Machine, v Value) Value {
	if v.Kind() == Array {
		return numbered(m, v)
	}
	if v.Kind() != Object {
		return m.giveUp()
	}
	members, start := m.listed(v), len(m.scratch)
	b := append(m.scratch, '[')
	for _, member := range members {
		b = append(append(append(b, `{"key":`...), member.name.text...), `,"value":`...)
		b = append(member.value.appendNormal(b), "},"...)
	}
	m.scratch = closed(b, ']')
	return m.made(start, v.flags&floating)
}

// numbered is to_entries of an array.
func numbered(m *Machine, v Value) Value {
	start := len(m.scratch)
	b := append(m.scratch, '[')
	var index int64
	for item, i := v.next(1); !item.none() && len(b) <= m.scratchMax; item, i = v.next(i) {
		b = append(strconv.AppendInt(append(b, `{"key":`...), index, 10), `,"value":`...)
		b = append(item.appendNormal(b), "},"...)
		index++
	}
	m.scratch = closed(b, ']')
	return m.made(start, v.flags&floating)
}

// fromEntries takes the entries that have a string as key, and a value.
func fromEntries(m *Machine, entries []Value) Value {
	base := len(m.members)
	for _, entry := range entries {
		var key, value Value
		if entry.Kind() == Object {
			key, value = m.lookup(entry, []byte("key")), m.lookup(entry, []byte("value"))
		}
		if key.Kind() != String || value.none() || len(entries) > membersMax {
			m.odd = true
			break
		}
		m.put(base, m.normal(key), value)
	}
	return m.assemble(base)
}

// AppendMerged appends the document with the members of a valid, compact object added, as by . + object.
func (m *Machine) AppendMerged(dst, object []byte) ([]byte, error) {
	if kind := m.document.Kind(); kind != Object {
		return dst, fmt.Errorf("the line is a JSON %s, not an object", kind)
	}
	m.odd = false
	m.scratchMax = math.MaxInt // The sum is no longer than its parts.
	sum := m.assemble(m.spread(m.document, Value{object, escaped}))
	if m.odd {
		return dst, fmt.Errorf("the result has more than %d members", membersMax)
	}
	return append(dst, sum.text...), nil
}

// plus is l + r.
func plus(m *Machine, l, r Value) Value {
	kind := l.Kind()
	switch {
	case kind == Null:
		return m.computed(r)
	case r.Kind() == Null:
		return m.computed(l)
	case kind != r.Kind() || kind <= Number:
		return m.arithmetic(gojq.OpAdd, l, r)
	case kind != String && r.hollow():
		return l
	case kind != String && l.hollow():
		return r
	case kind == Object:
		return m.assemble(m.spread(l, r))
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, l.text[0])
	if m.extend(l); kind == Array {
		m.scratch = append(m.scratch, ',')
	}
	m.extend(r)
	m.scratch = append(m.scratch, l.text[len(l.text)-1])
	return m.made(start, floating)
}

// extend writes the normal form of a string or array without its quotes or brackets.
func (m *Machine) extend(v Value) {
	start := len(m.scratch)
	if m.write(v); len(m.scratch) <= m.scratchMax {
		m.scratch = append(m.scratch[:start], m.scratch[start+1:len(m.scratch)-1]...)
	}
}
