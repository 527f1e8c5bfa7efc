package jsonl

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"unicode/utf8"
)

const (
	// HeadBytes is how much of the start of an input is examined to detect its format.
	HeadBytes = 64 << 10
	// minUnfinishedDocumentBytes is how much valid but unfinished JSON counts as proof of a multi-line document, as
	// opposed to a truncated first line.
	minUnfinishedDocumentBytes = 4 << 10
)

// DiagnoseInput detects inputs in which no line is a JSON document, such as UTF-16 or pretty-printed JSON, so that the
// user gets one useful error instead of one per line. It examines only the head of the input.
//
// The result gives the cause and the fix, and completes a sentence that begins with the name of the input. It is "" if
// the input may be JSON Lines, possibly with some bad lines.
func DiagnoseInput(head []byte) string {
	head = head[:min(len(head), HeadBytes)]
	if encoding := detectUTF16(head); encoding != "" {
		return "is in " + encoding + ": set encoding: " + strings.ToLower(encoding) + " on its tap, or convert it first, as with iconv -f " +
			encoding + " -t UTF-8"
	}
	head = trimLeadingBlanks(head)
	firstLine, _, _ := bytes.Cut(head, []byte("\n"))
	end, err := valueEnd(head)
	// If the first JSON value is followed by a CR and then by more text, all before any LF, the lines end in CR alone.
	if err == nil && end < len(firstLine) {
		rest := bytes.TrimLeft(firstLine[end:], " \t")
		if len(rest) > 0 && rest[0] == '\r' && !IsBlank(rest) {
			return `has lines that end in CR alone: convert it first, as with tr '\r' '\n'`
		}
	}
	// The first document may be too long to end within head. If enough of it is valid, assume that it is a real document,
	// and let it end where head does. The switch below then checks whether it spans several lines.
	if errors.Is(err, io.ErrUnexpectedEOF) && len(head) >= minUnfinishedDocumentBytes {
		end, err = len(head), nil
	}
	switch {
	case err != nil || end <= len(firstLine):
		return ""
	case head[0] == '[':
		return "is a JSON array over several lines, not JSON Lines: convert it first, as with jq -c '.[]'"
	}
	return "has JSON documents over several lines, not JSON Lines: convert it first, as with jq -c ."
}

// detectUTF16 returns the name of the encoding if text is UTF-16, and otherwise "". It recognizes UTF-16 by its byte
// order mark, or by the zero bytes in its first characters.
func detectUTF16(text []byte) string {
	switch {
	case bytes.HasPrefix(text, []byte("\xff\xfe")), bytes.HasPrefix(text, []byte("\xfe\xff")):
		return "UTF-16"
	case len(text) < 4:
	case text[0] != 0 && text[1] == 0 && text[2] != 0 && text[3] == 0:
		return "UTF-16LE"
	case text[0] == 0 && text[1] != 0 && text[2] == 0 && text[3] != 0:
		return "UTF-16BE"
	}
	return ""
}

// EncodingRemedy is the advice for a line that is not UTF-8.
const EncodingRemedy = "convert it, as with encoding: windows-1252 on a tap, or with iconv"

// ErrNotUTF8 is the reason why a role that reads text rejects a line with other bytes.
var ErrNotUTF8 = errors.New("the line is not UTF-8: " + EncodingRemedy)

// ErrorHint returns a suffix for the error about a text that was not the expected JSON. The suffix gives the likely
// cause and the fix. It is "" if no cause is recognized.
func ErrorHint(text []byte) string {
	if detectUTF16(text) != "" {
		return ": it is in UTF-16: write it in UTF-8, as with Out-File -Encoding utf8 in PowerShell"
	}
	if bytes.HasPrefix(text, []byte("\x1f\x8b")) || bytes.HasPrefix(text, []byte("\x28\xb5\x2f\xfd")) {
		return ": it is compressed: decompress it first, as a tap of files does without records: file"
	}
	if !utf8.Valid(text) {
		return ": " + EncodingRemedy
	}
	text = Trim(text)
	if len(text) == 0 || text[0] != '{' && text[0] != '[' {
		return ""
	}
	end, err := valueEnd(text)
	switch rest := trimLeadingBlanks(text[end:]); {
	case len(text) == 1: // a lone { or [, which is the first line of pretty-printed JSON
		return ": print each document on one line, as jq -c does"
	case err != nil:
	case len(rest) > 0 && rest[0] == text[0] && !bytes.Contains(text, []byte("\n")):
		return ": several documents share the line: give each its own, as jq -c . does, or json: '.' on a tap"
	case len(rest) == 0 && IsArrayOfObjects(text):
		return ": it is an array: the filter .[] of jq makes a document of each element"
	}
	return ""
}

// IsArrayOfObjects reports whether text begins like a JSON array of objects.
func IsArrayOfObjects(text []byte) bool {
	rest, isArray := bytes.CutPrefix(trimLeadingBlanks(text), []byte("["))
	return isArray && bytes.HasPrefix(trimLeadingBlanks(rest), []byte("{"))
}
