package jq

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/itchyny/gojq"
)

// onString adapts f, which takes the unescaped content of a string, to a jq builtin.
//
// This file has jq's string builtins, and its formats such as @base64. They work directly on JSON text, and build their
// results in the scratch buffer of the Machine, which runs compiled filters on one line at a time. They handle only the
// common cases. For anything else, including every error, they call Machine.fallBack. The entire filter is then rerun
// by gojq, a slower but complete third-party jq interpreter.
func onString(f func(m *Machine, s []byte) Value) unaryFunc {
	return func(m *Machine, v Value) Value {
		if v.Kind() != String {
			return m.fallBack()
		}
		return f(m, m.stringContent(v))
	}
}

// onStringified is like onString, but first applies tostring to the input.
func onStringified(f func(m *Machine, s []byte) Value) unaryFunc {
	g := onString(f)
	return func(m *Machine, v Value) Value { return g(m, toString(m, v)) }
}

// newStringIfValid returns s as a JSON string. It falls back to gojq if s is not valid UTF-8.
func (m *Machine) newStringIfValid(s []byte) Value {
	if !utf8.Valid(s) {
		return m.fallBack()
	}
	return m.newString(s)
}

// hasScratchCapacity reports whether the scratch buffer stays within its limit if each byte of s produces outputPerByte
// bytes of output.
func (m *Machine) hasScratchCapacity(s []byte, outputPerByte int) bool {
	return len(s) <= (m.maxScratchLen-len(m.scratch))/outputPerByte
}

func trimBuiltin(trim func([]byte, func(rune) bool) []byte) unaryFunc {
	return onString(func(m *Machine, s []byte) Value { return m.newString(trim(s, unicode.IsSpace)) })
}

func toBoolean(m *Machine, v Value) Value {
	switch string(v.text) {
	case `true`, `"true"`:
		return trueValue
	case `false`, `"false"`:
		return falseValue
	}
	return m.fallBack()
}

func explode(m *Machine, s []byte) Value {
	// Each input byte yields at most three digits and a comma.
	if !m.hasScratchCapacity(s, len("127,")) {
		return m.fallBack()
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	for _, r := range unsafeString(s) {
		m.scratch = append(strconv.AppendInt(m.scratch, int64(r), 10), ',')
	}
	m.scratch = closeContainer(m.scratch, ']')
	// finishValue returns the text written since start as a Value. The argument 0, here and in the rest of this file, means
	// that the Value needs no valueFlags: its text is already as jq -c prints it, without whitespace between tokens or
	// unnecessary escapes.
	return m.finishValue(start, 0)
}

func implode(m *Machine, items []Value) Value {
	start := len(m.scratch)
	for _, item := range items {
		if len(item.text) > len("1114111") || !allDigits(item.text) { // 1114111 is the highest code point.
			return m.fallBack()
		}
		m.scratch = utf8.AppendRune(m.scratch, rune(parseNumber(item.text).i)) // The field i holds the parsed integer.
	}
	return m.newString(m.scratch[start:])
}

// stringIndexBuiltin returns index or rindex for strings. Positions count characters, not bytes.
func stringIndexBuiltin(find func(s, t []byte) int) func(m *Machine, s, t []byte) Value {
	return func(m *Machine, s, substr []byte) Value {
		i := find(s, substr)
		if i < 0 || len(substr) == 0 {
			return nullValue
		}
		return m.newInteger(int64(utf8.RuneCount(s[:i])), 0)
	}
}

// stringIndices implements indices for strings. Matches may overlap.
func stringIndices(m *Machine, s, substr []byte) Value {
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	// canContinue is false once the filter is canceled or has exceeded its memory limit.
	for position := 0; len(substr) > 0 && len(m.scratch) <= m.maxScratchLen && m.canContinue(); position++ {
		i := bytes.Index(s, substr)
		if i < 0 {
			break
		}
		position += utf8.RuneCount(s[:i])
		m.scratch = append(strconv.AppendInt(m.scratch, int64(position), 10), ',')
		s = s[i+runeOffset(substr, 1):]
	}
	m.scratch = closeContainer(m.scratch, ']')
	return m.finishValue(start, 0)
}

// escapeFormat returns a format, such as @html, that replaces each byte that has an entry in escapes.
func escapeFormat(escapes *[256]string) unaryFunc {
	return onStringified(func(m *Machine, s []byte) Value {
		if !m.hasScratchCapacity(s, maxEscapeExpansion) {
			return m.fallBack()
		}
		start, b := len(m.scratch), m.scratch
		for _, c := range s {
			if escapes[c] == "" {
				b = append(b, c)
			} else {
				b = append(b, escapes[c]...)
			}
		}
		m.scratch = b
		return m.newString(b[start:])
	})
}

// uriEscapes returns the table for @uri, which escapes all but the unreserved characters of RFC 3986, section 2.3.
func uriEscapes() *[256]string {
	var escapes [256]string
	for i := range escapes {
		// Escape c unless it is a letter, a digit or one of -._~. Setting bit 0x20 makes a letter lower case. The subtractions
		// are unsigned, so a byte below 'a' or '0' wraps around to a large value.
		if c := byte(i); c|0x20-'a' >= 26 && c-'0' > 9 && strings.IndexByte("-._~", c) < 0 {
			escapes[c] = fmt.Sprintf("%%%02X", c)
		}
	}
	return &escapes
}

// fromURI implements @urid.
func fromURI(m *Machine, s []byte) Value {
	start := len(m.scratch)
	for {
		before, after, found := bytes.Cut(s, []byte("%"))
		if m.scratch = append(m.scratch, before...); !found {
			return m.newStringIfValid(m.scratch[start:])
		}
		if len(after) < 2 {
			return m.fallBack()
		}
		c, err := strconv.ParseUint(string(after[:2]), 16, 8)
		if err != nil {
			return m.fallBack()
		}
		m.scratch, s = append(m.scratch, byte(c)), after[2:]
	}
}

func toBase64(m *Machine, s []byte) Value {
	start := len(m.scratch)
	m.scratch = append(base64.StdEncoding.AppendEncode(append(m.scratch, '"'), s), '"')
	return m.finishValue(start, 0)
}

func fromBase64(m *Machine, s []byte) Value {
	start := len(m.scratch)
	var err error
	if m.scratch, err = base64.RawStdEncoding.AppendDecode(m.scratch, bytes.TrimRight(s, "=")); err != nil {
		return m.fallBack()
	}
	return m.newStringIfValid(m.scratch[start:])
}

// shellRowFormat prints an array as shell words. The arguments are the separator, the quote around strings, the text
// for null, and the escapes within strings.
var shellRowFormat = rowFormat(' ', "'", "null", &[256]string{'\'': `'\''`, 0: `\0`})

// toShell implements @sh.
func toShell(m *Machine, v Value) Value {
	if v.Kind() != Array {
		v = newArray(m, []Value{v})
	}
	return shellRowFormat(m, v)
}

// stringArithmetic implements s / separator, which splits s, and s * times, which repeats it.
func stringArithmetic(m *Machine, op gojq.Operator, s, operand Value) Value {
	if op == gojq.OpDiv && operand.Kind() == String {
		return splitString(m, m.stringContent(s), m.stringContent(operand))
	}
	times, ok := finiteFloat(operand)
	// Leave large results to gojq, where the allocation is checked against the memory limit.
	if op != gojq.OpMul || !ok || times != math.Trunc(times) || times*float64(len(s.text)) > largeValueBytes {
		return m.fallBack()
	}
	m.checkRepeated(string(s.innerText()))
	if times < 0 {
		return nullValue
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '"')
	for range int(times) {
		m.writeWithoutDelimiters(s) // appends s without its quotes
	}
	m.scratch = append(m.scratch, '"')
	return m.finishValue(start, 0)
}
