package csv

import (
	"bytes"
	"unicode/utf8"
)

// This file is pure: it turns an ordinary row of CSV into JSON, in one pass and without allocation.

// AppendPlain appends the row that text begins with as a JSON object, and returns how many bytes the row has. The result is that of
// Append. It returns 0 for all but a right row of one whole line that has a value.
func (f *Form) AppendPlain(body, text []byte) (_ []byte, n int) {
	had := len(body)
	for i, key := range f.keys {
		var end byte
		body = append(append(body, "{,"[min(i, 1)]), key...)
		if body, n, end = f.appendField(body, text, n); end == 0 || (end == '\n') != (i == len(f.keys)-1) {
			return nil, 0
		}
	}
	body = append(body, '}')
	if n == 0 || len(body)-had == f.empty || !utf8.Valid(text[:n]) || len(f.keys) > 1 && bytes.Equal(text[:n], f.header) {
		return nil, 0
	}
	return body, n
}

// appendField appends the field at an offset of text as a JSON string. It returns the offset of the next field, and the separator
// or newline before that; 0 if the field is not ordinary or has no end.
func (f *Form) appendField(body, text []byte, at int) (_ []byte, next int, end byte) {
	quoted := at < len(text) && text[at] == '"'
	if quoted {
		at++
	}
	body = append(body, '"')
	for special := &f.special; ; {
		from := at
		for at < len(text) && !special[text[at]] {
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
		case !quoted && (c == f.sep || c == '\n'):
			return append(body, '"'), at, c
		case c < ' ':
			return nil, 0, 0
		case c != '"':
			body = appendEscaped(body, c)
		case !quoted || at == len(text):
			return nil, 0, 0
		case text[at] == '"':
			body, at = appendEscaped(body, c), at+1
		case text[at] == f.sep || text[at] == '\n' || text[at] == '\r':
			quoted = false
		default:
			return nil, 0, 0
		}
	}
}

// appendJSON appends a text in UTF-8 as a string of JSON (RFC 8259 section 7).
func appendJSON(b, text []byte) []byte {
	b = append(b, '"')
	for _, c := range text {
		b = appendEscaped(b, c)
	}
	return append(b, '"')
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
