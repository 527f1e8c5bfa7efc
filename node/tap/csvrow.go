package tap

import (
	"bytes"
	"unicode/utf8"
)

// This file is pure: it turns one row of CSV into JSON, in one pass and without allocation.

// appendRow appends the row that text begins with to a body, as a JSON object with these keys, and returns how many bytes the
// row has. The result is what encoding/csv reads. It returns 0 for an empty line, a row without a newline, and a row that is wrong.
func appendRow(body []byte, keys [][]byte, text []byte) (_ []byte, n int) {
	if endsLine(text) {
		return nil, 0
	}
	if len(body) > 0 {
		body = append(body, '\n')
	}
	for i, key := range keys {
		var end byte
		body = append(append(body, "{,"[min(i, 1)]), key...)
		if body, n, end = appendField(body, text, n); end == 0 || (end == '\n') != (i == len(keys)-1) {
			return nil, 0
		}
	}
	if !utf8.Valid(text[:n]) {
		return nil, 0
	}
	return append(body, '}'), n
}

// appendField appends the field at an offset of text as a JSON string. It returns the offset of the next field, and the comma
// or newline before that; 0 if the field is wrong or has no end.
func appendField(body, text []byte, at int) (_ []byte, next int, end byte) {
	quoted := at < len(text) && text[at] == '"'
	if quoted {
		at++
	}
	body = append(body, '"')
	for {
		from := at
		for at < len(text) && !specialInRow[text[at]] {
			at++
		}
		if at == len(text) {
			return nil, 0, 0
		}
		body = append(body, text[from:at]...)
		c := text[at]
		if at++; c == '\r' && at < len(text) && text[at] == '\n' {
			c, at = '\n', at+1
		}
		switch {
		case !quoted && (c == ',' || c == '\n'):
			return append(body, '"'), at, c
		case c != '"':
			body = appendEscaped(body, c)
		case !quoted || at == len(text):
			return nil, 0, 0
		case text[at] == '"':
			body, at = appendEscaped(body, c), at+1
		case text[at] == ',' || endsLine(text[at:]):
			quoted = false
		default:
			return nil, 0, 0
		}
	}
}

// specialInRow marks the bytes that mean something in CSV, or that JSON escapes.
var specialInRow = func() (special [256]bool) {
	for c := range special {
		special[c] = c < ' ' || c == ',' || c == '"' || c == '\\'
	}
	return special
}()

// endsLine reports whether text begins with the end of a line.
func endsLine(text []byte) bool {
	return bytes.HasPrefix(text, []byte("\n")) || bytes.HasPrefix(text, []byte("\r\n"))
}

// appendEscaped appends a byte of a JSON string.
func appendEscaped(b []byte, c byte) []byte {
	switch {
	case c == '"' || c == '\\':
		return append(b, '\\', c)
	case c == '\n':
		return append(b, `\n`...)
	case c < ' ':
		return append(b, '\\', 'u', '0', '0', '0'+c>>4, "0123456789abcdef"[c&15])
	}
	return append(b, c)
}
