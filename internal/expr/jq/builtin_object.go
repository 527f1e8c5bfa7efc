package jq

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/itchyny/gojq"
)

// maxObjectMembers is the most members that an object may have for the code in this file to change it. Detecting
// duplicate names is quadratic in the worst case, so larger objects are left to the gojq interpreter.
const maxObjectMembers = 2048

// A member is a name and a value of a JSON object that is being changed.
//
// weir compiles jq filters to Go closures, which run on a Machine and hold each Value as JSON text. A closure changes an
// object in three steps:
//
//  1. pushMembers splits the object into members, on the stack Machine.members.
//  2. setMember edits them there.
//  3. popObject prints them to the Machine's scratch buffer, and finishValue wraps that text in a Value.
//
// On an error or an unusual case, the closure sets Machine.needsFallback, and the gojq interpreter reruns the filter.
// finishValue does so if the buffer has grown beyond Machine.maxScratchLen, so printing can stop at that length.
//
// The name is in normal form, which means spelled as jq -c prints it. Equal names therefore have equal bytes.
type member struct{ name, value Value }

func newArray(m *Machine, items []Value) Value {
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	for _, item := range items {
		m.writeValue(item)
		m.scratch = append(m.scratch, ',')
	}
	m.scratch = closeContainer(m.scratch, ']')
	// The items may include integers that gojq would hold as a float64, and so would round above 2^53. flagMaybeFloat warns
	// later arithmetic of that, so that it can give the same results as gojq.
	return m.finishValue(start, flagMaybeFloat)
}

// compileObject compiles the object constructor {...}, or returns nil if its form is not supported. If all names are
// constant and distinct, they are encoded in advance.
//
// inputPath says where in the input line the constructor's input lies, such as .user in `.user | {id}`. The compiler can
// then treat id as the constant path .user.id. inputPath is nil if the location is not known at compile time.
func (c *compiler) compileObject(o *gojq.Object, inputPath *pathNode) *expr {
	var operands, values []*expr
	var namePrefixes [][]byte // `"name":` for each distinct constant name
	for _, kv := range o.KeyVals {
		var name, value *expr
		key, isConstant := constantKey(kv)
		switch {
		case isConstant:
			name = stringLiteral(key)
			prefix := append(appendQuoted(nil, key), ':')
			if !slices.ContainsFunc(namePrefixes, func(l []byte) bool { return bytes.Equal(l, prefix) }) {
				namePrefixes = append(namePrefixes, prefix)
			}
		case kv.Val == nil:
			return nil
		case kv.KeyString != nil:
			name = c.compileQuery(stringQuery(kv.KeyString), inputPath)
		case kv.KeyQuery != nil:
			name = c.compileQuery(kv.KeyQuery, inputPath)
		default:
			name = c.compileVariable(kv.Key)
		}
		switch {
		case kv.Val != nil:
			value = c.compileQuery(kv.Val, inputPath)
		case kv.Key == "$"+key:
			value = c.compileVariable(kv.Key)
		default:
			// {a} is short for {a: .a}. The access is not optional, as .a? would be.
			value = c.compileMember(key, inputPath, false)
		}
		operands, values = append(operands, name, value), append(values, value)
	}
	// A jq expression may have several outputs, so cartesianProduct builds one object for each combination of them. If some
	// name is computed or repeated, the names are evaluated at run time too.
	if len(namePrefixes) < len(values) {
		return c.cartesianProduct(operands, objectFromOperands)
	}
	return c.cartesianProduct(values, func(m *Machine, _ Value, values []Value) Value {
		start := len(m.scratch)
		b := append(m.scratch, '{')
		for i, prefix := range namePrefixes {
			if b = append(values[i].appendNormalized(append(b, prefix...)), ','); len(b) > m.maxScratchLen {
				break
			}
		}
		m.scratch = closeContainer(b, '}')
		return m.finishValue(start, flagMaybeFloat|flagUniqueKeys)
	})
}

// constantKey returns the name a in {a}, {"a"}, {$a}, {a: ...} and {"a": ...}. It returns false for a computed
// name.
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

// objectFromOperands builds an object from alternating names and values.
func objectFromOperands(m *Machine, _ Value, operands []Value) Value {
	base := len(m.members)
	for i := 0; i < len(operands); i += 2 {
		if operands[i].Kind() != String {
			m.needsFallback = true
			break
		}
		m.setMember(base, m.normalizeString(operands[i]), operands[i+1])
	}
	return m.popObject(base)
}

// normalizeString returns a JSON string in normal form, without unnecessary escapes.
func (m *Machine) normalizeString(name Value) Value {
	// flagExtraEscapes is set if the text may have escapes that JSON does not require, such as \u0041 for A.
	if name.flags&flagExtraEscapes == 0 || bytes.IndexByte(name.text, '\\') < 0 {
		return Value{text: name.text}
	}
	start := len(m.scratch)
	m.writeValue(name)
	return m.finishValue(start, 0)
}

// findMember returns the index of name in m.members, searching from base, or -1.
func (m *Machine) findMember(base int, name Value) int {
	for i := base; i < len(m.members); i++ {
		if bytes.Equal(m.members[i].name.text, name.text) {
			return i
		}
	}
	return -1
}

// setMember sets a member of the object that starts at m.members[base]. A new member is added at the end.
func (m *Machine) setMember(base int, name, value Value) {
	if i := m.findMember(base, name); i >= 0 {
		m.members[i].value = value
	} else {
		m.members = append(m.members, member{name, value})
	}
}

// pushMembers appends the members of all objects to m.members, and returns the index of the first. A duplicate name
// keeps the position of its first occurrence and the value of its last.
func (m *Machine) pushMembers(objects ...Value) (base int) {
	base = len(m.members)
	var seenNames [64]uint64 // a Bloom filter that avoids the search for most names
	for _, object := range objects {
		b := object.text
		// Start at offset 1, after the opening brace.
		for i := skipSeparator(b, 1); b[i] == '"' && !m.needsFallback; i = skipSeparator(b, i) {
			end := skipString(b, i)
			name, start := object.subValue(i, end), skipSeparator(b, end)
			i = skipValue(b, start)
			value := object.subValue(start, i)
			if name.flags&flagExtraEscapes != 0 {
				name = m.normalizeString(name)
			}
			var hash uint
			for _, c := range name.text {
				hash = hash*31 + uint(c)
			}
			if bucket, bit := &seenNames[hash/64%64], uint64(1)<<(hash%64); *bucket&bit == 0 {
				*bucket |= bit
				m.members = append(m.members, member{name, value})
			} else {
				m.setMember(base, name, value)
			}
			m.needsFallback = m.needsFallback || len(m.members)-base > maxObjectMembers
		}
	}
	return base
}

// listMembers returns the members of an object. The slice is valid until the next use of m.members.
func (m *Machine) listMembers(object Value) []member {
	base := m.pushMembers(object)
	members := m.members[base:]
	if m.members = m.members[:base]; m.needsFallback {
		return nil
	}
	return members
}

// sortedMembers is like listMembers, but sorts by name.
func (m *Machine) sortedMembers(object Value) []member {
	members := m.listMembers(object)
	slices.SortFunc(members, func(a, b member) int { return m.compare(a.name, b.name) })
	return members
}

// popObject removes m.members[base:] and returns an object with those members.
func (m *Machine) popObject(base int) Value {
	members := m.members[base:]
	if m.members = m.members[:base]; m.needsFallback {
		return Value{}
	}
	start := len(m.scratch)
	b := append(m.scratch, '{')
	for i := 0; i < len(members) && len(b) <= m.maxScratchLen; i++ {
		b = append(members[i].value.appendNormalized(append(append(b, members[i].name.text...), ':')), ',')
	}
	m.scratch = closeContainer(b, '}')
	return m.finishValue(start, flagMaybeFloat|flagUniqueKeys)
}

func toEntries(m *Machine, v Value) Value {
	if v.Kind() == Array {
		return arrayToEntries(m, v)
	}
	if v.Kind() != Object {
		return m.fallBack()
	}
	members, start := m.listMembers(v), len(m.scratch)
	b := append(m.scratch, '[')
	for _, member := range members {
		b = append(append(append(b, `{"key":`...), member.name.text...), `,"value":`...)
		b = append(member.value.appendNormalized(b), "},"...)
	}
	m.scratch = closeContainer(b, ']')
	return m.finishValue(start, v.flags&flagMaybeFloat)
}

// arrayToEntries implements to_entries for an array.
func arrayToEntries(m *Machine, v Value) Value {
	start := len(m.scratch)
	b := append(m.scratch, '[')
	var index int64
	// Byte offset 1 is just after the opening bracket. nextElement returns the zero Value, called absent, at the end.
	for item, i := v.nextElement(1); !item.isAbsent() && len(b) <= m.maxScratchLen; item, i = v.nextElement(i) {
		b = append(strconv.AppendInt(append(b, `{"key":`...), index, 10), `,"value":`...)
		b = append(item.appendNormalized(b), "},"...)
		index++
	}
	m.scratch = closeContainer(b, ']')
	return m.finishValue(start, v.flags&flagMaybeFloat)
}

// fromEntries implements from_entries for entries that have a string "key" and a "value". It leaves other forms to
// gojq.
func fromEntries(m *Machine, entries []Value) Value {
	base := len(m.members)
	for _, entry := range entries {
		var key, value Value
		if entry.Kind() == Object {
			key, value = m.lookupMember(entry, []byte("key")), m.lookupMember(entry, []byte("value"))
		}
		// A missing member is absent.
		if key.Kind() != String || value.isAbsent() || len(entries) > maxObjectMembers {
			m.needsFallback = true
			break
		}
		m.setMember(base, m.normalizeString(key), value)
	}
	return m.popObject(base)
}

// AppendMerged appends to dst the Machine's current input line (m.document) with the members of object added, as the
// filter ". + object" would. object must be a valid, compact JSON object.
func (m *Machine) AppendMerged(dst, object []byte) ([]byte, error) {
	if kind := m.document.Kind(); kind != Object {
		return dst, fmt.Errorf("the line is a JSON %s, not an object", kind)
	}
	m.needsFallback = false
	m.maxScratchLen = math.MaxInt // No limit is needed: the result is no longer than the two inputs.
	merged := m.popObject(m.pushMembers(m.document, Value{object, flagExtraEscapes}))
	if m.needsFallback {
		return dst, fmt.Errorf("the result has more than %d members", maxObjectMembers)
	}
	return append(dst, merged.text...), nil
}

// addValues implements l + r for all types.
func addValues(m *Machine, l, r Value) Value {
	kind := l.Kind()
	switch {
	case kind == Null:
		return r
	case r.Kind() == Null:
		return l
	case kind != r.Kind() || kind <= Number: // different types, or two booleans or two numbers, whose kinds sort before String
		return m.applyArithmetic(gojq.OpAdd, l, r)
	case kind != String && r.isEmpty():
		return l
	case kind != String && l.isEmpty():
		return r
	case kind == Object:
		return m.popObject(m.pushMembers(l, r))
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, l.text[0])
	if m.writeWithoutDelimiters(l); kind == Array {
		m.scratch = append(m.scratch, ',')
	}
	m.writeWithoutDelimiters(r)
	m.scratch = append(m.scratch, l.text[len(l.text)-1])
	return m.finishValue(start, flagMaybeFloat)
}

// writeWithoutDelimiters writes a string or an array to scratch in normal form, without its quotes or brackets.
func (m *Machine) writeWithoutDelimiters(v Value) {
	start := len(m.scratch)
	if m.writeValue(v); len(m.scratch) <= m.maxScratchLen {
		m.scratch = append(m.scratch[:start], m.scratch[start+1:len(m.scratch)-1]...)
	}
}
