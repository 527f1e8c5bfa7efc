package jq

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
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

// occurrences calls found with each position of a text in a string, or of an item in an array, until it returns false.
func (m *Machine) occurrences(v, part Value, found func(position int) bool) {
	switch {
	case v.Kind() == String && part.Kind() == String:
		s, t := m.content(v), m.content(part)
		for position := 0; len(t) > 0 && m.going(); position++ {
			i := bytes.Index(s, t)
			if i < 0 {
				return
			}
			if position += utf8.RuneCount(s[:i]); !found(position) {
				return
			}
			s = s[i+runeOffset(t, 1):]
		}
	case v.Kind() == Array && part.Kind() != Array:
		m.search(v)
		item, next := v.next(1)
		for position := 0; !item.none() && m.going(); position++ {
			if item.Kind() == part.Kind() && m.equal(item, part) && !found(position) {
				return
			}
			item, next = v.next(next)
		}
	case v.Kind() != Null:
		m.odd = true
	}
}

// occurrence makes index and rindex.
func occurrence(last bool) dyad {
	return func(m *Machine, v, part Value) Value {
		at := -1
		m.occurrences(v, part, func(position int) bool {
			at = position
			return last
		})
		if at < 0 {
			return null
		}
		return m.integer(int64(at), 0)
	}
}

func indices(m *Machine, v, part Value) Value {
	if v.Kind() == Null {
		return null
	}
	base := len(m.stack)
	m.occurrences(v, part, func(position int) bool {
		m.push(m.integer(int64(position), 0))
		return true
	})
	v, m.stack = array(m, m.stack[base:]), m.stack[:base]
	return v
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
