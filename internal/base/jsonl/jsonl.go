// Package jsonl reads JSON as programs print it and editors save it: with byte order marks, CRLF, blank lines, and documents over
// several lines. It also says why a text is no JSON Lines, and what helps. It is pure.
package jsonl

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/tidwall/gjson"
)

const (
	mark = "\ufeff"
	// space is the white space of JSON (RFC 8259 section 2).
	space = " \t\r\n"
	// endOfFile is the Ctrl-Z that the copy command of Windows appends to the files that it joins.
	endOfFile = 0x1a
)

// skip returns a text from its first byte of data on.
func skip(text []byte) []byte {
	for len(text) > 0 {
		switch c := text[0]; {
		case c == ' ', c == '\t', c == '\r', c == '\n', c == endOfFile:
			text = text[1:]
		case c == mark[0] && bytes.HasPrefix(text, []byte(mark)):
			text = text[len(mark):]
		default:
			return text
		}
	}
	return nil
}

// IsBlank reports whether a text has only white space and byte order marks.
func IsBlank(text []byte) bool { return len(skip(text)) == 0 }

// Trim returns a text without the byte order marks before it and the white space around it.
func Trim(text []byte) []byte { return bytes.TrimRight(skip(text), space) }

// Values returns the JSON values of a text, as parts of it. A value may have several lines, but no two share a line: "3 14" is text.
// Not ok: something else is in the text, or it is not UTF-8.
func Values(text []byte) (values [][]byte, ok bool) {
	if whole := Trim(text); Valid(whole) {
		return [][]byte{whole}, true
	}
	if !utf8.Valid(text) {
		return nil, false
	}
	for text = skip(text); len(text) > 0; text = skip(text) {
		end, err := valueEnd(text)
		if err != nil {
			return nil, false
		}
		values = append(values, text[:end])
		if text = bytes.TrimLeft(text[end:], " \t"); len(text) > 0 && text[0] != '\n' && text[0] != '\r' {
			return nil, false
		}
	}
	return values, true
}

// Valid reports whether a text is one JSON value in UTF-8. gjson takes a third of the time of package json, but has no limit for its stack.
func Valid(text []byte) bool {
	if !utf8.Valid(text) {
		return false
	}
	if len(text) > depthMax && bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")) > depthMax {
		return json.Valid(text)
	}
	return gjson.ValidBytes(text)
}

// valueEnd returns the length of the JSON value that a text begins with.
func valueEnd(text []byte) (int, error) {
	d := json.NewDecoder(bytes.NewReader(text))
	err := d.Decode(new(json.RawMessage))
	return int(d.InputOffset()), err
}

// IsDocumentStart reports whether a line can only be the start of a document, judging by its ends.
func IsDocumentStart(line []byte) bool {
	line = Trim(line)
	if len(line) == 0 || line[0] != '{' && line[0] != '[' {
		return false
	}
	return line[len(line)-1] != line[0]+2 // the closing bracket, in ASCII
}

// ToSingleLine returns valid JSON as one line.
func ToSingleLine(text []byte) []byte {
	if bytes.IndexByte(text, '\n') < 0 && bytes.IndexByte(text, '\r') < 0 {
		return text
	}
	var line bytes.Buffer
	_ = json.Compact(&line, text) // it is valid
	return line.Bytes()
}

// FixUnicode returns JSON that package json takes as JSON that every parser takes (RFC 7493 section 2.1). Bytes that are not UTF-8 and
// halves of surrogate pairs become U+FFFD. All else stays as it is written. It does not write to text.
func FixUnicode(text []byte) []byte {
	if !utf8.Valid(text) {
		text = bytes.ToValidUTF8(text, []byte("\ufffd"))
	}
	const size = len(`\ufffd`)
	for i, copied := 0, false; i < len(text); {
		n := bytes.IndexByte(text[i:], '\\')
		if n < 0 {
			break
		}
		i += n
		switch first := unit(text[i:]); {
		case !utf16.IsSurrogate(first):
			i += 2
		case utf16.DecodeRune(first, unit(text[i+size:])) != utf8.RuneError:
			i += 2 * size
		default:
			if !copied {
				text, copied = bytes.Clone(text), true
			}
			i += copy(text[i:], `\ufffd`)
		}
	}
	return text
}

// unit returns the code unit of the \u escape that a text begins with; 0: it begins otherwise.
func unit(text []byte) rune {
	if len(text) < 6 || text[0] != '\\' || text[1] != 'u' {
		return 0
	}
	n, _ := strconv.ParseUint(string(text[2:6]), 16, 16)
	return rune(n)
}

// AppendEscaped appends a text as it stands between the quotes of a JSON string. A byte that is not UTF-8 becomes U+FFFD.
func AppendEscaped(dst, text []byte) []byte {
	const hex = "0123456789abcdef"
	for {
		n := 0
		for n < len(text) && text[n] >= ' ' && text[n] < utf8.RuneSelf && text[n] != '"' && text[n] != '\\' {
			n++
		}
		dst = append(dst, text[:n]...)
		if n == len(text) {
			return dst
		}
		r, size := utf8.DecodeRune(text[n:])
		if i := strings.IndexByte("\"\\\n\r\t", text[n]); i >= 0 {
			dst = append(dst, '\\', `"\nrt`[i])
		} else if r < ' ' {
			dst = append(dst, '\\', 'u', '0', '0', hex[r>>4], hex[r&15])
		} else {
			dst = utf8.AppendRune(dst, r)
		}
		text = text[n+size:]
	}
}
