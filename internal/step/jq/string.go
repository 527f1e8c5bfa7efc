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

// onString makes a builtin that takes the characters of a string.
func onString(f func(m *Machine, s []byte) Value) unary {
	return func(m *Machine, v Value) Value {
		if v.Kind() != String {
			return m.giveUp()
		}
		return f(m, m.content(v))
	}
}

// onText is onString after tostring.
func onText(f func(m *Machine, s []byte) Value) unary {
	g := onString(f)
	return func(m *Machine, v Value) Value { return g(m, toString(m, v)) }
}

// quoteIfValid is quote for bytes that may be no UTF-8.
func (m *Machine) quoteIfValid(s []byte) Value {
	if !utf8.Valid(s) {
		return m.giveUp()
	}
	return m.quote(s)
}

// fits reports whether scratch has room for a text that grows by a factor.
func (m *Machine) fits(s []byte, factor int) bool {
	return len(s) <= (m.scratchMax-len(m.scratch))/factor
}

func trimming(trim func([]byte, func(rune) bool) []byte) unary {
	return onString(func(m *Machine, s []byte) Value { return m.quote(trim(s, unicode.IsSpace)) })
}

func toBoolean(m *Machine, v Value) Value {
	switch string(v.text) {
	case `true`, `"true"`:
		return yes
	case `false`, `"false"`:
		return no
	}
	return m.giveUp()
}

func explode(m *Machine, s []byte) Value {
	if !m.fits(s, len("127,")) {
		return m.giveUp()
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	for _, r := range borrowed(s) {
		m.scratch = append(strconv.AppendInt(m.scratch, int64(r), 10), ',')
	}
	m.scratch = closed(m.scratch, ']')
	return m.made(start, 0)
}

func implode(m *Machine, items []Value) Value {
	start := len(m.scratch)
	for _, item := range items {
		if len(item.text) > len("1114111") || !allDigits(item.text) {
			return m.giveUp()
		}
		m.scratch = utf8.AppendRune(m.scratch, rune(parseNumber(item.text).i))
	}
	return m.quote(m.scratch[start:])
}

// occurrence makes index and rindex.
func occurrence(find func(s, t []byte) int) func(m *Machine, s, t []byte) Value {
	return func(m *Machine, s, t []byte) Value {
		i := find(s, t)
		if i < 0 || len(t) == 0 {
			return null
		}
		return m.integer(int64(utf8.RuneCount(s[:i])), 0)
	}
}

func indices(m *Machine, s, t []byte) Value {
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	for position := 0; len(t) > 0 && len(m.scratch) <= m.scratchMax && m.going(); position++ {
		i := bytes.Index(s, t)
		if i < 0 {
			break
		}
		position += utf8.RuneCount(s[:i])
		m.scratch = append(strconv.AppendInt(m.scratch, int64(position), 10), ',')
		s = s[i+runeOffset(t, 1):]
	}
	m.scratch = closed(m.scratch, ']')
	return m.made(start, 0)
}

// escaping makes a format that replaces single bytes.
func escaping(escapes *[256]string) unary {
	return onText(func(m *Machine, s []byte) Value {
		if !m.fits(s, escapedBytesMax) {
			return m.giveUp()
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
		return m.quote(b[start:])
	})
}

// uriEscapes spares only the unreserved characters of RFC 3986, section 2.3.
func uriEscapes() *[256]string {
	var escapes [256]string
	for i := range escapes {
		if c := byte(i); c|0x20-'a' >= 26 && c-'0' > 9 && strings.IndexByte("-._~", c) < 0 {
			escapes[c] = fmt.Sprintf("%%%02X", c)
		}
	}
	return &escapes
}

func fromURI(m *Machine, s []byte) Value {
	start := len(m.scratch)
	for {
		before, after, found := bytes.Cut(s, []byte("%"))
		if m.scratch = append(m.scratch, before...); !found {
			return m.quoteIfValid(m.scratch[start:])
		}
		if len(after) < 2 {
			return m.giveUp()
		}
		c, err := strconv.ParseUint(string(after[:2]), 16, 8)
		if err != nil {
			return m.giveUp()
		}
		m.scratch, s = append(m.scratch, byte(c)), after[2:]
	}
}

func toBase64(m *Machine, s []byte) Value {
	start := len(m.scratch)
	m.scratch = append(base64.StdEncoding.AppendEncode(append(m.scratch, '"'), s), '"')
	return m.made(start, 0)
}

func fromBase64(m *Machine, s []byte) Value {
	start := len(m.scratch)
	var err error
	if m.scratch, err = base64.RawStdEncoding.AppendDecode(m.scratch, bytes.TrimRight(s, "=")); err != nil {
		return m.giveUp()
	}
	return m.quoteIfValid(m.scratch[start:])
}

var shellWords = row(' ', "'", "null", &[256]string{'\'': `'\''`, 0: `\0`})

func toShell(m *Machine, v Value) Value {
	if v.Kind() != Array {
		v = array(m, []Value{v})
	}
	return shellWords(m, v)
}

// textArithmetic is s / separator and s * times.
func textArithmetic(m *Machine, op gojq.Operator, s, operand Value) Value {
	if op == gojq.OpDiv && operand.Kind() == String {
		return split(m, m.content(s), m.content(operand))
	}
	times, ok := floatOf(operand)
	if op != gojq.OpMul || !ok || times != math.Trunc(times) || times*float64(len(s.text)) > largeBytes {
		return m.giveUp()
	}
	if times < 0 {
		return null
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '"')
	for range int(times) {
		m.extend(s)
	}
	m.scratch = append(m.scratch, '"')
	return m.made(start, 0)
}
