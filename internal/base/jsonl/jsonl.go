// Package jsonl reads JSON in the forms that programs print and editors save: with byte order marks, CRLF line endings,
// blank lines, and documents that span several lines. It also explains why a text is not valid JSON Lines, and how to
// fix that. It does no I/O.
package jsonl

import (
	"bytes"
	"encoding/json"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"weir/internal/base/rawjson"
)

const (
	byteOrderMark = "\ufeff"
	// whitespace lists the white space characters of JSON (RFC 8259, section 2).
	whitespace = " \t\r\n"
	// ctrlZ is the end-of-file marker that the Windows copy command appends when it concatenates files.
	ctrlZ = 0x1a
)

// trimLeadingBlanks removes leading white space, byte order marks and Ctrl-Z characters. It returns nil if nothing remains.
func trimLeadingBlanks(text []byte) []byte {
	for len(text) > 0 {
		switch c := text[0]; {
		case c == ' ', c == '\t', c == '\r', c == '\n', c == ctrlZ:
			text = text[1:]
		case c == byteOrderMark[0] && bytes.HasPrefix(text, []byte(byteOrderMark)):
			text = text[len(byteOrderMark):]
		default:
			return text
		}
	}
	return nil
}

// IsBlank reports whether text contains only white space, byte order marks and Ctrl-Z characters.
func IsBlank(text []byte) bool { return len(trimLeadingBlanks(text)) == 0 }

// Trim removes white space from both ends of text, and also byte order marks and Ctrl-Z characters from its start.
func Trim(text []byte) []byte { return bytes.TrimRight(trimLeadingBlanks(text), whitespace) }

// Values splits text into its JSON values, which are subslices of text. A value may span several lines, but two values
// may not share a line, so "3 14" is not JSON. ok is false if text contains anything else, or is not UTF-8.
func Values(text []byte) (values [][]byte, ok bool) {
	if trimmed := Trim(text); Valid(trimmed) {
		return [][]byte{trimmed}, true
	}
	if !utf8.Valid(text) {
		return nil, false
	}
	for text = trimLeadingBlanks(text); len(text) > 0; text = trimLeadingBlanks(text) {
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

// Valid reports whether text is a single JSON value in UTF-8. It prefers gjson, which takes a third of the time of
// encoding/json. However, gjson does not limit its recursion, so text that may be deeply nested goes to encoding/json.
func Valid(text []byte) bool {
	if !utf8.Valid(text) {
		return false
	}
	// maxDepth is encoding/json's nesting limit. Text with no more opening brackets and braces than that cannot exceed it.
	if len(text) > maxDepth && bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")) > maxDepth {
		return json.Valid(text)
	}
	return gjson.ValidBytes(text)
}

// valueEnd returns the offset just after the JSON value at the start of text.
func valueEnd(text []byte) (int, error) {
	d := json.NewDecoder(bytes.NewReader(text))
	err := d.Decode(new(json.RawMessage))
	return int(d.InputOffset()), err
}

// IsDocumentStart reports whether a line opens a JSON document that must continue on later lines: it begins with a bracket
// or brace, and does not end with the matching one.
func IsDocumentStart(line []byte) bool {
	line = Trim(line)
	if len(line) == 0 || line[0] != '{' && line[0] != '[' {
		return false
	}
	return line[len(line)-1] != line[0]+2 // In ASCII, ] and } are two positions after [ and {.
}

// ToSingleLine returns text, which must be valid JSON, as a single line.
func ToSingleLine(text []byte) []byte {
	if bytes.IndexByte(text, '\n') < 0 && bytes.IndexByte(text, '\r') < 0 {
		return text
	}
	var line bytes.Buffer
	_ = json.Compact(&line, text) // Cannot fail, because text is valid.
	return line.Bytes()
}

// FixUnicode turns JSON that encoding/json accepts into JSON that every parser accepts (RFC 7493, section 2.1). It
// replaces invalid UTF-8 and unpaired surrogates with U+FFFD, and leaves everything else as written. It does not modify
// text.
func FixUnicode(text []byte) []byte {
	if !utf8.Valid(text) {
		text = bytes.ToValidUTF8(text, []byte("\ufffd"))
	}
	for i, copied := 0, false; i < len(text); {
		n := bytes.IndexByte(text[i:], '\\')
		if n < 0 {
			break
		}
		i += n
		first, _ := rawjson.ParseUnicodeEscape(text[i:])
		if !utf16.IsSurrogate(first) { // Skip the backslash and the next character, which may be a backslash too.
			i += 2
		} else if r, size := rawjson.DecodeEscape(text[i:]); r != utf8.RuneError { // a valid surrogate pair
			i += size
		} else { // an unpaired surrogate
			if !copied {
				text, copied = bytes.Clone(text), true
			}
			i += copy(text[i:], `\ufffd`)
		}
	}
	return text
}
