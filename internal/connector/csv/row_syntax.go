package csv

import (
	"bytes"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/transform"
)

// This file splits CSV rows into fields, in any supported dialect and encoding. It works on the undecoded bytes, even
// for UTF-16, so that the offsets it returns are offsets in the file. It opens no files.

// rowSyntax describes how the rows of a file are written.
type rowSyntax struct {
	sep               byte
	crEndsLine        bool                  // A bare CR also ends a line.
	trimsLeadingSpace bool                  // Spaces after a separator are not part of the field.
	quotes            string                // "backslash" if a backslash escapes a quote, "none" if quotes are plain text, "" if they are doubled
	unitBytes         int                   // the size of a code unit, which holds one ASCII character: 1, or 2 in UTF-16
	lowByteIndex      int                   // which byte of a code unit holds the ASCII code
	decoder           transform.Transformer // converts other encodings to UTF-8; nil for UTF-8 and UTF-16
	// legacy selects the parsing rules of weir's first releases. A CRLF within quotes then becomes an LF, CR CR LF is not a
	// single line terminator, and a row of empty fields, such as ",,", is not skipped.
	legacy bool
}

// charAt returns these values for a non-ASCII character and for the end of the text.
const (
	charNonASCII = 0x80
	charEnd      = 0xff
)

// charAt returns the ASCII character at an offset of text, or charNonASCII or charEnd.
func (s *rowSyntax) charAt(text []byte, offset int) byte {
	switch {
	case offset+s.unitBytes > len(text):
		return charEnd
	case s.unitBytes == 2 && text[offset+1-s.lowByteIndex] != 0:
		return charNonASCII
	}
	return min(text[offset+s.lowByteIndex], charNonASCII)
}

// lineEndLen returns the size of the line terminator at offset, 0 if there is none, or -1 if more text is needed to
// tell. It also accepts CR CR LF, which a Windows program writes when it converts its line endings twice.
func (s *rowSyntax) lineEndLen(text []byte, offset int, atEOF bool) int {
	n := 0
	for s.charAt(text, offset+n) == '\r' && (n == 0 || n == s.unitBytes && !s.legacy) {
		n += s.unitBytes
	}
	switch c := s.charAt(text, offset+n); {
	case c == '\n':
		return n + s.unitBytes
	case n > 0 && c == charEnd && !atEOF:
		return -1
	case n > 0 && s.crEndsLine:
		return s.unitBytes
	case c == charEnd:
		return n
	}
	return 0
}

// CountLines returns the number of line terminators in text.
func (s *rowSyntax) CountLines(text []byte) (n int) {
	end := byte('\n')
	if s.crEndsLine {
		end = '\r'
	}
	if s.unitBytes == 1 {
		return bytes.Count(text, []byte{end})
	}
	for offset := 0; offset < len(text); offset += s.unitBytes {
		if s.charAt(text, offset) == end {
			n++
		}
	}
	return n
}

// A rawRow holds the fields of one row, unquoted but not yet decoded to UTF-8.
type rawRow struct {
	text []byte // all fields, concatenated
	ends []int  // the offset in text at which each field ends
}

func (r *rawRow) field(i int) []byte {
	if i >= len(r.ends) {
		return nil
	}
	if i == 0 {
		return r.text[:r.ends[0]]
	}
	return r.text[r.ends[i-1]:r.ends[i]]
}

// paddingChars are the characters of which a blank line may consist, in any encoding. The last is Ctrl-Z, which ends a
// DOS file.
const paddingChars = " \t\r\n\x00\x1a"

// isBlank reports whether text consists only of paddingChars.
func (s *rowSyntax) isBlank(text []byte) bool {
	for offset := 0; offset < len(text); offset += s.unitBytes {
		if c := s.charAt(text, offset); c > ' ' || !bytes.Contains([]byte(paddingChars), []byte{c}) {
			return false
		}
	}
	return true
}

var (
	errOpenQuote      = errors.New("has a field that begins with a quote and does not end with one")
	errTextAfterQuote = errors.New("has text after the closing quote of a field")
)

// splitRow parses the first row of text into dst and returns its size, or 0 if text holds only the start of the row. A
// quote is special only at the start of a field, and spaces may surround a quoted field. If the error is
// errTextAfterQuote, the returned size is still valid.
func (s *rowSyntax) splitRow(dst *rawRow, text []byte, atEOF bool) (n int, err error) {
	dst.text, dst.ends = dst.text[:0], dst.ends[:0]
	for offset := 0; ; offset += s.unitBytes {
		firstNonSpace := offset
		for s.sep != ' ' && s.charAt(text, firstNonSpace) == ' ' {
			firstNonSpace += s.unitBytes
		}
		if s.trimsLeadingSpace && len(dst.ends) > 0 {
			offset = firstNonSpace
		}
		quoted := s.charAt(text, firstNonSpace) == '"' && s.quotes != "none"
		if quoted {
			if offset = s.unquote(dst, text, firstNonSpace+s.unitBytes); offset < 0 && atEOF {
				return len(text), errOpenQuote
			} else if offset < 0 {
				return 0, nil
			}
		}
		start := offset
		lineEndBytes := 0
		c := byte(0)
		for ; ; offset += s.unitBytes {
			if c = s.charAt(text, offset); c == '\r' || c == '\n' {
				lineEndBytes = s.lineEndLen(text, offset, atEOF)
			}
			if c == s.sep || c == charEnd || lineEndBytes != 0 {
				break
			}
		}
		if lineEndBytes < 0 || c == charEnd && !atEOF {
			return 0, nil
		}
		// bareText is the text outside quotes: an entire unquoted field, or whatever follows the closing quote of a quoted one.
		bareText := text[start:offset]
		if c == charEnd {
			// Drop NUL padding and the DOS end-of-file marker Ctrl-Z (0x1a) from the end of the file.
			for last := len(bareText) - s.unitBytes; s.charAt(bareText, max(last, 0)) == 0 || s.charAt(bareText, max(last, 0)) == 0x1a; last -= s.unitBytes {
				bareText = bareText[:last]
			}
			// A leftover byte is half a UTF-16 code unit. Keep it unless it is Ctrl-Z, so that decodeField rejects the field.
			if lineEndBytes = len(text) - offset; lineEndBytes > 0 && text[offset] != 0x1a {
				bareText = text[start:]
			}
		}
		if !quoted {
			dst.text = append(dst.text, bareText...)
		} else if !s.isBlank(bareText) {
			err = errTextAfterQuote
		}
		dst.ends = append(dst.ends, len(dst.text))
		if c != s.sep {
			return offset + lineEndBytes, err
		}
	}
}

// unquote appends the text between offset and the closing quote to dst. It returns the offset after that quote, or -1
// if there is none.
func (s *rowSyntax) unquote(dst *rawRow, text []byte, offset int) int {
	for start := offset; ; offset += s.unitBytes {
		c := s.charAt(text, offset)
		if c == charEnd {
			return -1
		}
		if c != '"' && c != '\\' && c != '\r' {
			continue
		}
		switch next := s.charAt(text, offset+s.unitBytes); {
		case c == '"' && next != '"':
			dst.text = append(dst.text, text[start:offset]...)
			return offset + s.unitBytes
		case c == '"', c == '\r' && next == '\n' && s.legacy, c == '\\' && s.quotes == "backslash" && (next == '"' || next == c || next == '\n'):
			// These two characters stand for the second one: a doubled quote, a CRLF under the legacy rules, or a backslash
			// escape. Drop the first, and keep the second as ordinary text.
			dst.text = append(dst.text, text[start:offset]...)
			offset += s.unitBytes
			start = offset
		}
	}
}

// decodeField converts a field to UTF-8, and may use buf for the result. ok is false if the field is invalid in the
// file's encoding.
func (s *rowSyntax) decodeField(buf *[]byte, field []byte) (_ []byte, ok bool) {
	if s.decoder != nil && bytes.ContainsFunc(field, func(r rune) bool { return r >= utf8.RuneSelf }) {
		text, _, err := transform.Append(s.decoder, (*buf)[:0], field)
		*buf = text
		return text, err == nil && !bytes.ContainsRune(text, utf8.RuneError)
	}
	if s.unitBytes == 1 {
		return field, utf8.Valid(field)
	}
	*buf = (*buf)[:0]
	next := func() rune {
		r := rune(field[s.lowByteIndex]) | rune(field[1-s.lowByteIndex])<<8
		field = field[2:]
		return r
	}
	for len(field) >= 2 {
		r := next()
		if utf16.IsSurrogate(r) {
			if len(field) < 2 {
				return nil, false
			}
			if r = utf16.DecodeRune(r, next()); r == utf8.RuneError {
				return nil, false
			}
		}
		*buf = utf8.AppendRune(*buf, r)
	}
	return *buf, len(field) == 0
}

// CompleteRowsLen returns the size of the complete rows at the start of text. An unfinished row longer than maxRowBytes
// counts as complete, so that the caller does not buffer it without limit.
func (s *rowSyntax) CompleteRowsLen(text []byte, maxRowBytes int) (n int) {
	var r rawRow
	for {
		size, _ := s.splitRow(&r, text[n:], false)
		if size == 0 && len(text)-n > maxRowBytes {
			return len(text)
		}
		if n += size; size == 0 {
			return n
		}
	}
}

// FirstRowLen returns the size of the first row of text, or 0 if the row is incomplete or has invalid quotes.
func (s *rowSyntax) FirstRowLen(text []byte) int {
	n, err := s.splitRow(new(rawRow), text, false)
	if err != nil {
		return 0
	}
	return n
}

// FirstLineLen returns the size of the first line of text, or 0 if text has no line terminator.
func (s *rowSyntax) FirstLineLen(text []byte) int {
	for offset := 0; offset < len(text); offset += s.unitBytes {
		if n := s.lineEndLen(text, offset, false); n > 0 {
			return offset + n
		}
	}
	return 0
}

// PlainTextFormat returns a FileFormat for text that is not CSV. A FileFormat embeds a rowSyntax, so a reader of plain
// text can then use ReadLineEnd too.
func PlainTextFormat() *FileFormat {
	return &FileFormat{rowSyntax: rowSyntax{unitBytes: 1, legacy: true}} // legacy makes CR CR LF not count as one line terminator.
}

// UTF16TextFormat returns a format for UTF-16 text that is not CSV, for use with CompleteRowsLen and ReadLineEnd.
// lowByteIndex is 0 for little-endian text and 1 for big-endian text.
func UTF16TextFormat(lowByteIndex int) *FileFormat {
	return &FileFormat{rowSyntax: rowSyntax{unitBytes: 2, lowByteIndex: lowByteIndex, quotes: "none", legacy: true}}
}

// EndsInCR reports whether text ends with a CR in a file where a bare CR ends a line.
func (s *rowSyntax) EndsInCR(text []byte) bool {
	return s.crEndsLine && len(text) >= s.unitBytes && s.charAt(text, len(text)-s.unitBytes) == '\r'
}

// ReadLineEnd checks whether a line terminator comes next in r. It reads up to two characters, and returns them in next.
// n is the number of bytes at their start that form a terminator, or 0.
func (s *rowSyntax) ReadLineEnd(r io.Reader) (next []byte, n int, err error) {
	next, err = io.ReadAll(io.LimitReader(r, int64(2*s.unitBytes)))
	return next, max(0, s.lineEndLen(next, 0, s.crEndsLine)), err
}
