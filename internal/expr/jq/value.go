package jq

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"weir/internal/base/rawjson"
)

// A Kind is the type of a Value. Kinds are declared in the order in which jq sorts them.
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

// String returns the name that jq's type builtin returns for the kind.
func (k Kind) String() string {
	return [...]string{"null", "boolean", "boolean", "number", "string", "array", "object"}[k]
}

// kindByFirstByte maps the first byte of a JSON value to its kind.
var kindByFirstByte = [256]Kind{
	'f': False, 't': True, '"': String, '[': Array, '{': Object, '-': Number,
	'0': Number, '1': Number, '2': Number, '3': Number, '4': Number, '5': Number, '6': Number, '7': Number, '8': Number, '9': Number,
}

// A Value is a JSON value that a jq filter outputs or passes between its expressions.
//
// This package compiles filters, and runs them on a Machine. A Value is held as text and never decoded, so that they do
// not allocate. The text points into the memory of the Machine: either its current input line, or its scratch buffer for
// computed values. Cases that a compiled filter cannot handle fall back to gojq, a jq interpreter that works on decoded
// values.
//
// Within this package the zero Value is called absent and means "no output". Callers see it as null.
type Value struct {
	text  []byte // valid JSON without surrounding whitespace; nil if the Value is absent
	flags valueFlags
}

// valueFlags records what is known about the text of a Value. Text with neither flagWhitespace nor flagExtraEscapes
// is in normal form, which is how jq -c prints it: without whitespace, and with only the escapes that JSON
// requires.
type valueFlags uint8

const (
	// flagWhitespace marks text that may have whitespace between its tokens.
	flagWhitespace valueFlags = 1 << iota
	// flagExtraEscapes marks text that may have escapes that JSON does not require, such as \u0041.
	flagExtraEscapes
	// flagVerbatim marks the unchanged input line, which is printed exactly as it was received.
	flagVerbatim
	// flagMaybeFloat marks computed text with a number that looks like an integer, but that gojq might hold as a float64.
	// Compiled filters must give the same results as gojq, and above 2^53 a float64 rounds where an integer does not.
	flagMaybeFloat
	// flagUniqueKeys marks an object in normal form without duplicate names. It does not cover nested objects.
	flagUniqueKeys
)

// flagsToNormalize maps the first byte of a value to the flags that require normalizing it rather than copying it.
var flagsToNormalize = [256]valueFlags{'"': flagExtraEscapes, '[': flagWhitespace | flagExtraEscapes, '{': flagWhitespace | flagExtraEscapes}

var (
	nullValue  = Value{text: []byte("null")}
	trueValue  = Value{text: []byte("true")}
	falseValue = Value{text: []byte("false")}
)

func boolValue(b bool) Value {
	if b {
		return trueValue
	}
	return falseValue
}

// Kind returns the type of v.
func (v Value) Kind() Kind { return KindOf(v.text) }

// KindOf returns the type of valid JSON text that has no leading whitespace. Empty text is Null.
func KindOf(text []byte) Kind {
	if len(text) == 0 {
		return Null
	}
	return kindByFirstByte[text[0]]
}

// Truthy reports whether v is neither null nor false.
func (v Value) Truthy() bool { return v.Kind() > False }

// AppendJSON appends v as one line of JSON. Numbers keep the digits that they have in the input. The unchanged
// input line keeps all its bytes, except for surrounding whitespace.
func (v Value) AppendJSON(dst []byte) []byte {
	switch {
	case v.isAbsent():
		return append(dst, nullValue.text...)
	case v.flags&flagVerbatim != 0:
		return append(dst, v.text...)
	}
	return v.appendNormalized(dst)
}

// AppendCompact is like AppendJSON, but also strips whitespace and unnecessary escapes from the unchanged input
// line.
func (v Value) AppendCompact(dst []byte) []byte {
	v.flags &^= flagVerbatim
	return v.AppendJSON(dst)
}

// RawJSON returns the text of v with the whitespace and escapes that it has in the input. The caller must not
// modify it.
func (v Value) RawJSON() []byte { return v.text }

// AppendText appends v as jq -r prints it: a string without quotes and escapes, and any other value as JSON.
func (v Value) AppendText(dst []byte) []byte {
	if v.Kind() == String {
		return rawjson.AppendUnescaped(dst, v.innerText())
	}
	return v.AppendJSON(dst)
}

// AppendKey appends v in a form that can serve as a key for grouping or lookup. The form is canonical JSON without tabs
// or newlines: two values have the same key if and only if they are equal under jq's ==.
//
// The one exception is a float above 2^53. Its key is the decimal number exactly as written, although the float64 that
// jq compares may have been rounded to another value.
func (v Value) AppendKey(dst []byte) []byte {
	switch v.Kind() {
	case Null:
		return append(dst, nullValue.text...)
	case Number:
		return appendNumberKey(dst, v.text)
	case Array, Object:
		return appendDecodedKey(dst, decode(v))
	}
	return v.appendNormalized(dst)
}

// appendDecodedKey is AppendKey for a decoded value. It sorts the members of objects by name.
func appendDecodedKey(dst []byte, v any) []byte {
	switch v := v.(type) {
	case json.Number:
		return appendNumberKey(dst, []byte(v))
	case string:
		return appendQuoted(dst, v)
	case []any:
		dst = append(dst, '[')
		for _, item := range v {
			dst = append(appendDecodedKey(dst, item), ',')
		}
		return closeContainer(dst, ']') // drops the last comma, and appends the bracket
	case map[string]any:
		dst = append(dst, '{')
		for _, name := range slices.Sorted(maps.Keys(v)) {
			dst = append(appendDecodedKey(append(appendQuoted(dst, name), ':'), v[name]), ',')
		}
		return closeContainer(dst, '}')
	case bool:
		return append(dst, boolValue(v).text...)
	}
	return append(dst, nullValue.text...)
}

func (v Value) isAbsent() bool { return v.text == nil }

// innerText returns the text between the quotes or brackets of v.
func (v Value) innerText() []byte { return v.text[1 : len(v.text)-1] }

// subValue returns the value at v.text[start:end], with those flags of v that also hold for nested values.
func (v Value) subValue(start, end int) Value {
	return Value{v.text[start:end], v.flags &^ (flagVerbatim | flagUniqueKeys)}
}

// isEmpty reports whether v, which must be an array or an object, has no elements.
func (v Value) isEmpty() bool { return rawjson.SkipWhitespace(v.text, 1) == len(v.text)-1 }

// appendNormalized appends v in normal form.
func (v Value) appendNormalized(dst []byte) []byte {
	if v.flags&flagsToNormalize[v.text[0]] != 0 {
		return appendNormalized(dst, v.text)
	}
	return append(dst, v.text...)
}

// stringContent returns the unescaped characters of the string v. If v has escapes, the result is written to the
// scratch buffer. If that is full, stringContent returns nil and requests a fallback to the gojq interpreter.
func (m *Machine) stringContent(v Value) []byte {
	if bytes.IndexByte(v.text, '\\') < 0 {
		return v.innerText()
	}
	if len(m.scratch) > m.maxScratchLen {
		m.needsFallback = true
		return nil
	}
	start := len(m.scratch)
	m.scratch = rawjson.AppendUnescaped(m.scratch, v.innerText())
	return m.scratch[start:]
}

// newString returns a JSON string with the given content, which must be valid UTF-8.
func (m *Machine) newString(content []byte) Value {
	start := len(m.scratch)
	m.scratch = rawjson.Normal.AppendQuoted(m.scratch, content)
	return m.finishValue(start, 0) // the text in m.scratch from start on, without flags
}

// equal implements l == r. Strings in normal form are equal exactly if their bytes are, which gives a fast path.
func (m *Machine) equal(l, r Value) bool {
	if l.Kind() == String && r.Kind() == String && (l.flags|r.flags)&flagExtraEscapes == 0 {
		return bytes.Equal(l.text, r.text)
	}
	return m.compare(l, r) == 0
}

func (v Value) isBoolean() bool { return v.Kind() > Null && v.Kind() < Number }

// compare orders two values as jq does. In jq every string is greater than every number, so "1" > 2 is true, which users
// rarely intend. compare may therefore log a warning when a number is compared with a string that looks like one.
func (m *Machine) compare(l, r Value) int {
	kind := l.Kind()
	switch {
	case kind != r.Kind() || kind < Number: // For different kinds, and for null and booleans, the kinds alone decide.
		if kind == String && r.Kind() == Number {
			m.warnIfNumericValue(l)
		} else if kind == Number && r.Kind() == String {
			m.warnIfNumericValue(r)
		} else if kind == String && r.isBoolean() {
			m.checkComparedWithBoolean(string(l.innerText()))
		} else if r.Kind() == String && l.isBoolean() {
			m.checkComparedWithBoolean(string(r.innerText()))
		}
		return cmp.Compare(kind, r.Kind())
	case kind == Number && len(l.text)+len(r.text) > maxNumberDigits:
		m.needsFallback = true // Parsing huge numbers is slow. gojq reruns the filter, under its own limit on digits.
		return 0
	case kind == Number:
		return compareNumbers(l.text, r.text)
	case kind == String:
		return bytes.Compare(m.stringContent(l), m.stringContent(r))
	case l.isEmpty() && r.isEmpty():
		return 0
	case l.isEmpty():
		return -1
	case r.isEmpty():
		return 1
	case kind == Array:
		return m.compareArrays(l, r, (*Machine).compareWithoutWarning)
	}
	return m.compareObjects(l, r, (*Machine).compareWithoutWarning)
}
