package csv

import (
	"bytes"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/transform"
)

// This file is pure: it takes any row of CSV apart. It works on the bytes of the file, so that a position is one in the file.

// syntax is how the rows of a file are written.
type syntax struct {
	sep     byte
	cr      bool                  // a CR alone ends a line too
	padded  bool                  // blanks behind a separator are no part of a field
	quotes  string                // as in Dialect
	width   int                   // bytes of a character of ASCII: 1, or 2 in UTF-16
	low     int                   // which of them has its code
	decoder transform.Transformer // nil: UTF-8 or UTF-16
	legacy  bool                  // as the first releases read: a CRLF within quotes is an LF, and empty rows count but for empty lines
}

// These are the results of char that are no character of ASCII.
const (
	charOther = 0x80
	charEnd   = 0xff
)

// char returns the character at an offset of text.
func (s *syntax) char(text []byte, at int) byte {
	switch {
	case at+s.width > len(text):
		return charEnd
	case s.width == 2 && text[at+1-s.low] != 0:
		return charOther
	}
	return min(text[at+s.low], charOther)
}

// lineEnd returns the bytes of the line end at an offset; 0: there is none; -1: more text must tell. CR CR LF is what a
// program on Windows writes if it converts its line ends twice.
func (s *syntax) lineEnd(text []byte, at int, ended bool) int {
	n := 0
	for s.char(text, at+n) == '\r' && (n == 0 || n == s.width && !s.legacy) {
		n += s.width
	}
	switch c := s.char(text, at+n); {
	case c == '\n':
		return n + s.width
	case n > 0 && c == charEnd && !ended:
		return -1
	case n > 0 && s.cr:
		return s.width
	case c == charEnd:
		return n
	}
	return 0
}

// CountLines counts the line ends of a text.
func (s *syntax) CountLines(text []byte) (n int) {
	end := byte('\n')
	if s.cr {
		end = '\r'
	}
	if s.width == 1 {
		return bytes.Count(text, []byte{end})
	}
	for at := 0; at < len(text); at += s.width {
		if s.char(text, at) == end {
			n++
		}
	}
	return n
}

// row is the fields of one row, without their quotes and not yet decoded.
type row struct {
	text []byte
	ends []int
}

func (r *row) field(i int) []byte {
	if i >= len(r.ends) {
		return nil
	}
	if i == 0 {
		return r.text[:r.ends[0]]
	}
	return r.text[r.ends[i-1]:r.ends[i]]
}

// padding is what a line without content may consist of, in any encoding. Ctrl-Z ends a file of DOS.
const padding = " \t\r\n\x00\x1a"

// blank reports whether a text has only padding.
func (s *syntax) blank(text []byte) bool {
	for at := 0; at < len(text); at += s.width {
		if c := s.char(text, at); c > ' ' || !bytes.Contains([]byte(padding), []byte{c}) {
			return false
		}
	}
	return true
}

var (
	errOpenQuote   = errors.New("has a field that begins with a quote and does not end with one")
	errBehindQuote = errors.New("has text behind the closing quote of a field")
)

// split reads the row that text begins with, and returns its bytes; 0: it does not end in text. A quote has a meaning only at the
// start of a field, where blanks may stand around the pair. With errBehindQuote the row still has an end.
func (s *syntax) split(to *row, text []byte, ended bool) (n int, err error) {
	to.text, to.ends = to.text[:0], to.ends[:0]
	for at := 0; ; at += s.width {
		open := at
		for s.sep != ' ' && s.char(text, open) == ' ' {
			open += s.width
		}
		if s.padded && len(to.ends) > 0 {
			at = open
		}
		quoted := s.char(text, open) == '"' && s.quotes != "none"
		if quoted {
			if at = s.unquote(to, text, open+s.width); at < 0 && ended {
				return len(text), errOpenQuote
			} else if at < 0 {
				return 0, nil
			}
		}
		from := at
		end := 0
		c := byte(0)
		for ; ; at += s.width {
			if c = s.char(text, at); c == '\r' || c == '\n' {
				end = s.lineEnd(text, at, ended)
			}
			if c == s.sep || c == charEnd || end != 0 {
				break
			}
		}
		if end < 0 || c == charEnd && !ended {
			return 0, nil
		}
		rest := text[from:at]
		if c == charEnd {
			for last := len(rest) - s.width; s.char(rest, max(last, 0)) == 0 || s.char(rest, max(last, 0)) == 0x1a; last -= s.width {
				rest = rest[:last]
			}
			if end = len(text) - at; end > 0 && text[at] != 0x1a { // half a character, which decode refuses
				rest = text[from:]
			}
		}
		if !quoted {
			to.text = append(to.text, rest...)
		} else if !s.blank(rest) {
			err = errBehindQuote
		}
		to.ends = append(to.ends, len(to.text))
		if c != s.sep {
			return at + end, err
		}
	}
}

// unquote appends the text from an offset to the closing quote, and returns the offset behind that; -1: there is none.
func (s *syntax) unquote(to *row, text []byte, at int) int {
	for from := at; ; at += s.width {
		c := s.char(text, at)
		if c == charEnd {
			return -1
		}
		if c != '"' && c != '\\' && c != '\r' {
			continue
		}
		switch next := s.char(text, at+s.width); {
		case c == '"' && next != '"':
			to.text = append(to.text, text[from:at]...)
			return at + s.width
		case c == '"', c == '\r' && next == '\n' && s.legacy, c == '\\' && s.quotes == "backslash" && (next == '"' || next == c || next == '\n'):
			to.text = append(to.text, text[from:at]...)
			at += s.width
			from = at
		}
	}
}

// decode returns a field in UTF-8, for which it may use buf. Not ok: it is not in the encoding of the file.
func (s *syntax) decode(buf *[]byte, field []byte) (_ []byte, ok bool) {
	if s.decoder != nil && bytes.ContainsFunc(field, func(r rune) bool { return r >= utf8.RuneSelf }) {
		text, _, err := transform.Append(s.decoder, (*buf)[:0], field)
		*buf = text
		return text, err == nil && !bytes.ContainsRune(text, utf8.RuneError)
	}
	if s.width == 1 {
		return field, utf8.Valid(field)
	}
	*buf = (*buf)[:0]
	next := func() rune {
		r := rune(field[s.low]) | rune(field[1-s.low])<<8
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

// CompleteRowsLen returns how many bytes of text are whole rows. What is longer than any row counts as whole.
func (s *syntax) CompleteRowsLen(text []byte, rowMax int) (n int) {
	var r row
	for {
		size, _ := s.split(&r, text[n:], false)
		if size == 0 && len(text)-n > rowMax {
			return len(text)
		}
		if n += size; size == 0 {
			return n
		}
	}
}

// FirstRowLen returns the size of the row that text begins with; 0: its quotes are wrong, or it does not end in text.
func (s *syntax) FirstRowLen(text []byte) int {
	n, err := s.split(new(row), text, false)
	if err != nil {
		return 0
	}
	return n
}

// FirstLineLen returns the size of the line that text begins with; 0: it does not end in text.
func (s *syntax) FirstLineLen(text []byte) int {
	for at := 0; at < len(text); at += s.width {
		if n := s.lineEnd(text, at, false); n > 0 {
			return at + n
		}
	}
	return 0
}

// PlainTextFormat returns the form of text that is not CSV, for ReadLineEnd.
func PlainTextFormat() *FileFormat { return &FileFormat{syntax: syntax{width: 1, legacy: true}} }

// UTF16TextFormat returns the form of UTF-16 text that is not CSV, for CompleteRowsLen and ReadLineEnd. low is the byte of a unit that has an ASCII code.
func UTF16TextFormat(low int) *FileFormat {
	return &FileFormat{syntax: syntax{width: 2, low: low, quotes: "none", legacy: true}}
}

// EndsInCR reports whether text ends with a CR that ends a line by itself.
func (s *syntax) EndsInCR(text []byte) bool {
	return s.cr && len(text) >= s.width && s.char(text, len(text)-s.width) == '\r'
}

// ReadLineEnd reads up to two characters, and returns them and how many of their bytes are a line end.
func (s *syntax) ReadLineEnd(r io.Reader) (next []byte, n int, err error) {
	next, err = io.ReadAll(io.LimitReader(r, int64(2*s.width)))
	return next, max(0, s.lineEnd(next, 0, s.cr)), err
}
