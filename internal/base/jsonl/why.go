package jsonl

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"unicode/utf8"
)

const (
	// HeadBytes is how much of the start of an input Unfit looks at.
	HeadBytes = 64 << 10
	// provenBytes is how much of an unfinished document shows that it is one, and not a first line that was cut short.
	provenBytes = 4 << 10
)

// DiagnoseInput says why no line of an input is a document, and what helps, as the rest of a sentence that begins with the input's name.
// It judges by the head of the input. "": the input may be JSON Lines, perhaps with bad lines.
func DiagnoseInput(head []byte) string {
	head = head[:min(len(head), HeadBytes)]
	if encoding := wide(head); encoding != "" {
		return "is in " + encoding + ": set encoding: " + strings.ToLower(encoding) + " on its tap, or convert it first, as with iconv -f " +
			encoding + " -t UTF-8"
	}
	head = skip(head)
	line, _, _ := bytes.Cut(head, []byte("\n"))
	end, err := valueEnd(head)
	if err == nil && end < len(line) {
		rest := bytes.TrimLeft(line[end:], " \t")
		if len(rest) > 0 && rest[0] == '\r' && !IsBlank(rest) {
			return `has lines that end in CR alone: convert it first, as with tr '\r' '\n'`
		}
	}
	if errors.Is(err, io.ErrUnexpectedEOF) && len(head) >= provenBytes {
		end, err = len(head), nil
	}
	switch {
	case err != nil || end <= len(line):
		return ""
	case head[0] == '[':
		return "is a JSON array over several lines, not JSON Lines: convert it first, as with jq -c '.[]'"
	}
	return "has JSON documents over several lines, not JSON Lines: convert it first, as with jq -c ."
}

// wide names the encoding of a text in UTF-16, by its mark or by the zeros between its first characters; "": it has another.
func wide(text []byte) string {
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

// ErrorHint returns what to append to the error about a text that is not the JSON that was expected: the likely cause, and what helps.
// "": none is known.
func ErrorHint(text []byte) string {
	if wide(text) != "" {
		return ": it is in UTF-16: write it in UTF-8, as with Out-File -Encoding utf8 in PowerShell"
	}
	if bytes.HasPrefix(text, []byte("\x1f\x8b")) || bytes.HasPrefix(text, []byte("\x28\xb5\x2f\xfd")) {
		return ": it is compressed: decompress it first, as a tap of files does without records: file"
	}
	if !utf8.Valid(text) {
		return ": convert it to UTF-8, as with iconv -f WINDOWS-1252 -t UTF-8"
	}
	text = Trim(text)
	if len(text) == 0 || text[0] != '{' && text[0] != '[' {
		return ""
	}
	end, err := valueEnd(text)
	switch rest := skip(text[end:]); {
	case len(text) == 1:
		return ": print each document on one line, as jq -c does"
	case err != nil:
	case len(rest) > 0 && rest[0] == text[0] && !bytes.Contains(text, []byte("\n")):
		return ": several documents share the line: give each its own, as jq -c . does, or json: '.' on a tap"
	case len(rest) == 0 && IsArrayOfObjects(text):
		return ": it is an array: the filter .[] of jq makes a document of each element"
	}
	return ""
}

// IsArrayOfObjects reports whether a text begins like an array of objects.
func IsArrayOfObjects(text []byte) bool {
	rest, is := bytes.CutPrefix(skip(text), []byte("["))
	return is && bytes.HasPrefix(skip(rest), []byte("{"))
}
