package jq

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
)

// A Kind is the type of a Value. Kinds are in the order in which jq sorts them.
type Kind uint8

// The kinds of values.
const (
	Null Kind = iota
	False
	True
	Number
	String
	Array
	Object
)

// String returns the name that jq's function type gives.
func (k Kind) String() string {
	return [...]string{"null", "boolean", "boolean", "number", "string", "array", "object"}[k]
}

// kinds gives the kind of a value by its first byte.
var kinds = [256]Kind{
	'f': False, 't': True, '"': String, '[': Array, '{': Object, '-': Number,
	'0': Number, '1': Number, '2': Number, '3': Number, '4': Number, '5': Number, '6': Number, '7': Number, '8': Number, '9': Number,
}

// A Value is an output of a filter. It points into the memory of its Machine. The zero Value reads as null.
type Value struct {
	text  []byte // valid JSON without blanks around it; nil stands for "no output" within the package
	flags flags
}

type flags uint8

const (
	// spaced text may have blanks between its values.
	spaced flags = 1 << iota
	// escaped text may have needless escapes. Text that is neither is in normal form, as jq -c prints it.
	escaped
	// verbatim marks the document itself, which is printed as it came.
	verbatim
	// floating marks text in which a whole number may stand for a float64 of gojq, which rounds above 2^53.
	floating
	// tidy marks an object in normal form whose names are distinct. It says nothing of the names within its values.
	tidy
)

// abnormal gives, by the first byte of a value, the flags that keep it from being copied as it is.
var abnormal = [256]flags{'"': escaped, '[': spaced | escaped, '{': spaced | escaped}

var (
	null = Value{text: []byte("null")}
	yes  = Value{text: []byte("true")}
	no   = Value{text: []byte("false")}
)

func boolean(b bool) Value {
	if b {
		return yes
	}
	return no
}

// Kind returns the type of v.
func (v Value) Kind() Kind { return KindOf(v.text) }

// KindOf returns the type of valid JSON without blanks before it. No text is null.
func KindOf(text []byte) Kind {
	if len(text) == 0 {
		return Null
	}
	return kinds[text[0]]
}

// Truthy reports whether v is neither null nor false.
func (v Value) Truthy() bool { return v.Kind() > False }

// AppendJSON appends v as one line of JSON. A number has the digits that the document has, and the unchanged
// document has its bytes, without the blanks around it.
func (v Value) AppendJSON(dst []byte) []byte {
	switch {
	case v.none():
		return append(dst, null.text...)
	case v.flags&verbatim != 0:
		return append(dst, v.text...)
	}
	return v.appendNormal(dst)
}

// AppendCompact is AppendJSON, except that the unchanged document loses its blanks and needless escapes too.
func (v Value) AppendCompact(dst []byte) []byte {
	v.flags &^= verbatim
	return v.AppendJSON(dst)
}

// RawJSON returns v with the blanks and escapes that the document has. The caller must not change it.
func (v Value) RawJSON() []byte { return v.text }

// AppendText appends v as jq -r prints it: a string without quotes and escapes, all else as JSON.
func (v Value) AppendText(dst []byte) []byte {
	if v.Kind() == String {
		return appendUnescaped(dst, v.inner())
	}
	return v.AppendJSON(dst)
}

// AppendKey appends canonical JSON without tabs or newlines: two values have the same bytes if and only if they are ==.
// Only a float above 2^53 differs: it has the key of the integer that it is written for, which may not be its exact value.
func (v Value) AppendKey(dst []byte) []byte {
	switch v.Kind() {
	case Null:
		return append(dst, null.text...)
	case Number:
		return appendNumberKey(dst, v.text)
	case Array, Object:
		return appendKey(dst, decode(v))
	}
	return v.appendNormal(dst)
}

func appendKey(dst []byte, v any) []byte {
	switch v := v.(type) {
	case json.Number:
		return appendNumberKey(dst, []byte(v))
	case string:
		return appendQuoted(dst, v)
	case []any:
		dst = append(dst, '[')
		for _, item := range v {
			dst = append(appendKey(dst, item), ',')
		}
		return closed(dst, ']')
	case map[string]any:
		dst = append(dst, '{')
		for _, name := range slices.Sorted(maps.Keys(v)) {
			dst = append(appendKey(append(appendQuoted(dst, name), ':'), v[name]), ',')
		}
		return closed(dst, '}')
	case bool:
		return append(dst, boolean(v).text...)
	}
	return append(dst, null.text...)
}

func (v Value) none() bool { return v.text == nil }

// inner returns what stands between the quotes or brackets.
func (v Value) inner() []byte { return v.text[1 : len(v.text)-1] }

// part returns a value within v.
func (v Value) part(start, end int) Value {
	return Value{v.text[start:end], v.flags &^ (verbatim | tidy)}
}

// hollow reports whether an array or object is empty.
func (v Value) hollow() bool { return skipBlanks(v.text, 1) == len(v.text)-1 }

func (v Value) appendNormal(dst []byte) []byte {
	if v.flags&abnormal[v.text[0]] != 0 {
		return appendNormal(dst, v.text)
	}
	return append(dst, v.text...)
}

// content returns the characters of a string.
func (m *Machine) content(v Value) []byte {
	if bytes.IndexByte(v.text, '\\') < 0 {
		return v.inner()
	}
	if len(m.scratch) > m.scratchMax {
		m.odd = true
		return nil
	}
	start := len(m.scratch)
	m.scratch = appendUnescaped(m.scratch, v.inner())
	return m.scratch[start:]
}

// quote makes a string of characters.
func (m *Machine) quote(content []byte) Value {
	start := len(m.scratch)
	m.scratch = appendString(m.scratch, content)
	return m.made(start, 0)
}

// equal is l == r. Strings in normal form are equal only if their bytes are.
func (m *Machine) equal(l, r Value) bool {
	if l.Kind() == String && r.Kind() == String && (l.flags|r.flags)&escaped == 0 {
		return bytes.Equal(l.text, r.text)
	}
	return m.compare(l, r) == 0
}

// compare orders two values as jq does.
func (m *Machine) compare(l, r Value) int {
	kind := l.Kind()
	switch {
	case kind != r.Kind() || kind < Number:
		if kind == String && r.Kind() == Number {
			m.WarnIfNumeric(l)
		} else if kind == Number && r.Kind() == String {
			m.WarnIfNumeric(r)
		}
		return cmp.Compare(kind, r.Kind())
	case kind == Number && len(l.text)+len(r.text) > digitsMax:
		m.odd = true
		return 0
	case kind == Number:
		return compareNumbers(l.text, r.text)
	case kind == String:
		return bytes.Compare(m.content(l), m.content(r))
	case l.hollow() && r.hollow():
		return 0
	case l.hollow():
		return -1
	case r.hollow():
		return 1
	case kind == Array:
		return m.compareItems(l, r, (*Machine).collate)
	}
	return m.compareMembers(l, r)
}
