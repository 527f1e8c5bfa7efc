package jsonl

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
)

const (
	// depthMax is how deeply values may nest, as in package json.
	depthMax = 10_000
	// tokenBytesMax is the longest number, and the longest key that can be on a Path, where a byte may be written as \u0000.
	tokenBytesMax = 6 * MaxPathBytes
	// betweenDocuments are the bytes that may separate documents beside white space. RS is of RFC 7464.
	betweenDocuments = mark + "\x1a\x1e"
)

// A Splitter turns a stream of JSON documents into JSON Lines: a line for each value that a Path selects, without its white space.
// It takes the stream in pieces of any size, and keeps no value in memory. Strings and numbers stay as they are written.
//
// Its errors are the rest of a sentence that begins with the input's name. After one, the last line of the output may be unfinished.
type Splitter struct {
	path    Path
	lineMax int

	state state
	open  []byte // the closing bracket of each open value
	found []bool // for each open value that is on the path: whether it has the path's next step
	isKey bool   // the present string is a key
	hit   bool   // the last key on the path is the next step
	token []byte // the present word, or a key on the path

	copies bool // the present value is selected
	copied int  // bytes of it

	documents int64 // that have ended
	line      int64
	offset    int64
}

// state says what a Splitter expects.
type state uint8

const (
	atValue state = iota
	atFirstValue
	atKey
	atFirstKey
	atColon
	atComma
	inString
	inEscape
	inWord // a number, true, false or null
)

// NewSplitter returns a Splitter that refuses to make a line of more than lineMax bytes.
func NewSplitter(path Path, lineMax int) *Splitter {
	return &Splitter{path: path, lineMax: lineMax, line: 1}
}

// Append appends the output for the next piece of the stream.
func (s *Splitter) Append(dst, piece []byte) ([]byte, error) {
	for len(piece) > 0 {
		var ends bool // A value ends with the n bytes.
		var err error
		n := 1
		switch c := piece[0]; {
		case s.state == inString, s.state == inEscape:
			n, ends, err = s.scanString(piece)
		case s.state == inWord:
			n, ends, err = s.scanWord(piece)
		case c == ' ', c == '\n', c == '\t', c == '\r', len(s.open) == 0 && strings.IndexByte(betweenDocuments, c) >= 0:
			if c == '\n' {
				s.line++
			}
			s.offset++
			piece = piece[1:]
			continue
		default:
			ends, err = s.scanByte(c)
		}
		if s.copies {
			if s.copied+n > s.lineMax {
				return dst, s.tooLong()
			}
			s.copied += n
			dst = append(dst, piece[:n]...)
		}
		if err != nil {
			return dst, err
		}
		if ends {
			dst = s.endValue(dst)
		}
		s.offset += int64(n)
		piece = piece[n:]
	}
	return dst, nil
}

// Finish appends the output for the end of the stream.
func (s *Splitter) Finish(dst []byte) ([]byte, error) {
	if len(s.open) > 0 || s.state == inString || s.state == inEscape {
		return dst, fmt.Errorf("ends within a JSON document, in line %d: it was cut short", s.line)
	}
	return s.Append(dst, []byte(" "))
}

// scanByte takes a byte that is in no string or word.
func (s *Splitter) scanByte(c byte) (ends bool, err error) {
	depth := len(s.open)
	mayClose := s.state == atComma || s.state == atFirstKey || s.state == atFirstValue
	switch {
	case mayClose && c == s.open[depth-1]:
		return true, s.close()
	case s.state == atValue, s.state == atFirstValue:
		return false, s.beginValue(c)
	case c == '"' && (s.state == atKey || s.state == atFirstKey):
		s.state = inString
		s.isKey = true
		s.token = append(s.token[:0], c)
	case c == ',' && s.state == atComma && s.open[depth-1] == '}':
		s.state = atKey
	case c == ',' && s.state == atComma, c == ':' && s.state == atColon:
		s.state = atValue
	default:
		return false, s.unexpected([]byte{c}, s.offset)
	}
	return false, nil
}

func (s *Splitter) beginValue(c byte) error {
	depth := len(s.open)
	switch {
	case depth > depthMax:
		return fmt.Errorf("has JSON that is nested more than %d deep, in line %d", depthMax, s.line)
	case c == '{':
		s.state = atFirstKey
		s.open = append(s.open, '}')
	case c == '[':
		s.state = atFirstValue
		s.open = append(s.open, ']')
	case c == '"':
		s.state = inString
		s.isKey = false
	case isWordByte(c):
		s.state = inWord
		s.token = append(s.token[:0], c)
	default:
		return s.unexpected([]byte{c}, s.offset)
	}
	switch onPath := depth == len(s.found) && (depth == 0 || s.path[depth-1].all || s.hit); {
	case !onPath:
	case depth == len(s.path):
		s.copies = true
		s.copied = 0
	case c == '{', c == '[' && s.path[depth].all:
		s.found = append(s.found, s.path[depth].all)
	default:
		return s.lacks(s.path[depth])
	}
	return nil
}

// close ends an array or an object.
func (s *Splitter) close() (err error) {
	depth := len(s.open) - 1
	s.open = s.open[:depth]
	if depth < len(s.found) {
		if !s.found[depth] {
			err = s.lacks(s.path[depth])
		}
		s.found = s.found[:depth]
	}
	return err
}

func (s *Splitter) endValue(dst []byte) []byte {
	s.state = atComma
	if len(s.open) == 0 {
		s.state = atValue
		s.documents++
	}
	if s.copies && len(s.open) == len(s.path) {
		s.copies = false
		dst = append(dst, '\n')
	}
	return dst
}

// scanString takes the bytes of a string up to the next quote or backslash.
func (s *Splitter) scanString(piece []byte) (n int, ends bool, err error) {
	if s.state == inEscape && piece[0] != '\n' {
		s.state = inString
		n++
	}
	for n < len(piece) && piece[n] != '"' && piece[n] != '\\' && piece[n] != '\n' {
		n++
	}
	if n < len(piece) {
		switch piece[n] {
		case '\n':
			return n, false, s.unexpected(piece[n:n+1], s.offset+int64(n))
		case '\\':
			s.state = inEscape
		default:
			ends = true
		}
		n++
	}
	if !s.isKey {
		return n, ends, nil
	}
	if last := len(s.open) - 1; last < len(s.found) && !s.path[last].all {
		s.token = append(s.token, piece[:min(n, tokenBytesMax-len(s.token))]...)
		s.hit = ends && s.path[last].selects(s.token)
		s.found[last] = s.found[last] || s.hit
	}
	if ends {
		s.state = atColon
	}
	return n, false, nil
}

func (s *Splitter) scanWord(piece []byte) (n int, ends bool, err error) {
	for n < len(piece) && isWordByte(piece[n]) && len(s.token)+n <= tokenBytesMax {
		n++
	}
	s.token = append(s.token, piece[:n]...)
	ends = n < len(piece)
	if len(s.token) > tokenBytesMax || ends && !json.Valid(s.token) {
		err = s.unexpected(s.token, s.offset+int64(n-len(s.token)))
	}
	return n, ends, err
}

func isWordByte(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || c == '.' || c == '-' || c == '+'
}

func (s *Splitter) unexpected(text []byte, offset int64) error {
	return fmt.Errorf("is no valid JSON: line %d has an unexpected %.20q, at byte %d of the text", s.line, text, offset)
}

// lacks returns the error of a value that has nothing for a step, unless that is optional.
func (s *Splitter) lacks(next step) error {
	if next.optional {
		return nil
	}
	return fmt.Errorf("has no %s in line %d: correct the key json, or write %[1]s? to skip what lacks it", next.written, s.line)
}

func (s *Splitter) tooLong() error {
	return fmt.Errorf("has a JSON value of more than %d bytes in line %d: read its elements, as with json: '.[]' or json: '.NAME[]' on the tap, "+
		"or raise record-max", s.lineMax, s.line)
}

// NeedsSplit reports whether an input is JSON but no JSON Lines: its first document has several lines, or shares its line with the
// second. Not sure: a longer head may say yes. It is sure of HeadBytes, and a sure answer holds for any longer head.
func NeedsSplit(head []byte) (needs, sure bool) {
	head = head[:min(len(head), HeadBytes)]
	text := skip(head)
	if len(text) > 0 && text[0] != '{' && text[0] != '[' {
		return false, !strings.HasPrefix(mark, string(text)) || len(head) == HeadBytes
	}
	s := NewSplitter(nil, math.MaxInt)
	var out []byte
	var err error
	alone := false // The first line has only a bracket.
	for i := range text {
		out, err = s.Append(out[:0], text[i:i+1])
		alone = alone || s.line == 2 && s.copied == 1
		switch {
		case err != nil, s.line == 2 && text[i] == '\n' && len(s.open) == 0:
			return false, true
		case s.documents > 1:
			return text[i] == '}' || text[i] == ']', true
		case s.line > 1 && (s.documents > 0 || i >= provenBytes), s.line > 2 && alone:
			return true, true
		}
	}
	sure = len(head) == HeadBytes
	return sure && s.documents > 0 && len(s.open) > 0, sure
}
