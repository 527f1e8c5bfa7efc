package jsonl

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
)

const (
	// maxDepth is how deeply values may be nested. encoding/json has the same limit.
	maxDepth = 10_000
	// maxTokenBytes limits the length of a number, and of an object key that is compared with a Path. A key in a Path has at
	// most MaxPathBytes, and the input may write each of these bytes as a six-byte escape like \u0000.
	maxTokenBytes = 6 * MaxPathBytes
	// documentSeparators lists the bytes, besides white space, that may appear between documents: those of a byte order
	// mark, Ctrl-Z, and the record separator of RFC 7464.
	documentSeparators = byteOrderMark + "\x1a\x1e"
)

// A Splitter converts a stream of JSON documents into JSON Lines, so that a tap can read arrays and pretty-printed
// files of any size. It outputs one line, without white space, for each value that a Path selects. Strings and numbers
// are copied as written.
//
// A Path is a jq path such as .Records[]. Each of its steps descends one level: into the value of an object key, or,
// for the wildcard [], into every element. A value is "on the path" if the first steps of the path lead to it, and is
// selected if all of them do.
//
// A Splitter is a state machine that accepts the stream in chunks of any size, and never holds a value in memory.
//
// Its error messages complete a sentence that begins with the name of the input. After an error, the last line of the
// output may be incomplete.
type Splitter struct {
	path         Path
	maxLineBytes int
	isOneArray   bool // a second document is an error

	state   scanState
	closers []byte // stack with the closing bracket of each open array or object
	// stepFound has an entry for each open array or object that is on the path but not selected, outermost first. Entry i
	// says whether step i has matched anything in it. A wildcard always counts as matched.
	stepFound  []bool
	inKey      bool   // The current string is an object key.
	keyMatches bool   // The most recent key of an object on the path matches the next step.
	token      []byte // the current number, true, false or null, or the current key of an object on the path

	copying     bool // The current value is selected, and is being copied to the output.
	copiedBytes int  // bytes of that value that have been copied

	documents int64 // number of complete documents so far
	line      int64 // current line of the input, from 1
	offset    int64 // bytes of input consumed
}

// scanState is what a Splitter expects next.
type scanState uint8

const (
	atValue      scanState = iota
	atFirstValue           // after [: a value or the closing bracket
	atKey
	atFirstKey // after {: a key or the closing brace
	atColon
	atComma // after a value: a comma, or the closing bracket or brace
	inString
	inEscape
	inLiteral // a number, true, false or null
)

// NewSplitter returns a Splitter that fails if an output line would be longer than maxLineBytes.
func NewSplitter(path Path, maxLineBytes int) *Splitter {
	return &Splitter{path: path, maxLineBytes: maxLineBytes, line: 1}
}

// Append consumes the next chunk of the stream, and appends the resulting output to dst.
func (s *Splitter) Append(dst, chunk []byte) ([]byte, error) {
	for len(chunk) > 0 {
		var valueEnded bool // A value ends with the next n bytes.
		var err error
		n := 1
		switch c := chunk[0]; {
		case s.state == inString, s.state == inEscape:
			n, valueEnded, err = s.scanString(chunk)
		case s.state == inLiteral:
			n, valueEnded, err = s.scanLiteral(chunk)
		case c == ' ', c == '\n', c == '\t', c == '\r', len(s.closers) == 0 && strings.IndexByte(documentSeparators, c) >= 0:
			if c == '\n' {
				s.line++
			}
			s.offset++
			chunk = chunk[1:]
			continue
		default:
			valueEnded, err = s.scanStructuralByte(c)
		}
		if s.copying {
			if s.copiedBytes+n > s.maxLineBytes {
				return dst, s.lineTooLongError()
			}
			s.copiedBytes += n
			dst = append(dst, chunk[:n]...)
		}
		if err != nil {
			return dst, err
		}
		if valueEnded {
			dst = s.endValue(dst)
		}
		s.offset += int64(n)
		chunk = chunk[n:]
	}
	return dst, nil
}

// Finish ends the stream, and appends any remaining output to dst. It fails if a document is incomplete.
func (s *Splitter) Finish(dst []byte) ([]byte, error) {
	if len(s.closers) > 0 || s.state == inString || s.state == inEscape {
		return dst, fmt.Errorf("ends within a JSON document, in line %d: it is truncated", s.line)
	}
	return s.Append(dst, []byte(" "))
}

// scanStructuralByte consumes a byte that is outside any string or literal.
func (s *Splitter) scanStructuralByte(c byte) (valueEnded bool, err error) {
	depth := len(s.closers)
	mayClose := s.state == atComma || s.state == atFirstKey || s.state == atFirstValue
	switch {
	case mayClose && c == s.closers[depth-1]:
		return true, s.closeContainer()
	case s.state == atValue, s.state == atFirstValue:
		return false, s.beginValue(c)
	case c == '"' && (s.state == atKey || s.state == atFirstKey):
		s.state = inString
		s.inKey = true
		s.token = append(s.token[:0], c)
	case c == ',' && s.state == atComma && s.closers[depth-1] == '}':
		s.state = atKey
	case c == ',' && s.state == atComma, c == ':' && s.state == atColon:
		s.state = atValue
	default:
		return false, s.syntaxError([]byte{c}, s.offset)
	}
	return false, nil
}

// beginValue starts the value whose first byte is c, and decides whether the path selects it or leads into it.
func (s *Splitter) beginValue(c byte) error {
	depth := len(s.closers)
	switch {
	case depth == 0 && s.documents > 0 && s.isOneArray:
		return fmt.Errorf("continues after its array, in line %d: set json: '.[]' on the tap to read the elements of several arrays, "+
			"or json: '.' to read each array as one document", s.line)
	case depth > maxDepth:
		return fmt.Errorf("has JSON that is nested more than %d deep, in line %d", maxDepth, s.line)
	case c == '{':
		s.state = atFirstKey
		s.closers = append(s.closers, '}')
	case c == '[':
		s.state = atFirstValue
		s.closers = append(s.closers, ']')
	case c == '"':
		s.state = inString
		s.inKey = false
	case isLiteralByte(c):
		s.state = inLiteral
		s.token = append(s.token[:0], c)
	default:
		return s.syntaxError([]byte{c}, s.offset)
	}
	// The value is on the path if it is a document, or if its parent is on the path and the parent's step matches it.
	switch onPath := depth == len(s.stepFound) && (depth == 0 || s.path[depth-1].isWildcard || s.keyMatches); {
	case !onPath:
	case depth == len(s.path): // No steps remain, so the value is selected.
		s.copying = true
		s.copiedBytes = 0
	case c == '{', c == '[' && s.path[depth].isWildcard: // The next step descends into this value.
		s.stepFound = append(s.stepFound, s.path[depth].isWildcard)
	default:
		return s.missingStepError(s.path[depth])
	}
	return nil
}

// closeContainer ends the innermost array or object. It fails if the path required a key that the object lacked.
func (s *Splitter) closeContainer() (err error) {
	depth := len(s.closers) - 1
	s.closers = s.closers[:depth]
	if depth < len(s.stepFound) {
		if !s.stepFound[depth] {
			err = s.missingStepError(s.path[depth])
		}
		s.stepFound = s.stepFound[:depth]
	}
	return err
}

// endValue updates the state after a complete value, and ends the output line if that value was selected.
func (s *Splitter) endValue(dst []byte) []byte {
	s.state = atComma
	if len(s.closers) == 0 {
		s.state = atValue
		s.documents++
	}
	if s.copying && len(s.closers) == len(s.path) {
		s.copying = false
		dst = append(dst, '\n')
	}
	return dst
}

// scanString consumes the bytes of a string up to and including the next quote or backslash.
func (s *Splitter) scanString(chunk []byte) (n int, valueEnded bool, err error) {
	if s.state == inEscape && chunk[0] != '\n' {
		s.state = inString
		n++
	}
	for n < len(chunk) && chunk[n] != '"' && chunk[n] != '\\' && chunk[n] != '\n' {
		n++
	}
	if n < len(chunk) {
		switch chunk[n] {
		case '\n':
			return n, false, s.syntaxError(chunk[n:n+1], s.offset+int64(n))
		case '\\':
			s.state = inEscape
		default:
			valueEnded = true
		}
		n++
	}
	if !s.inKey {
		return n, valueEnded, nil
	}
	if last := len(s.closers) - 1; last < len(s.stepFound) && !s.path[last].isWildcard {
		s.token = append(s.token, chunk[:min(n, maxTokenBytes-len(s.token))]...)
		s.keyMatches = valueEnded && s.path[last].matchesKey(s.token)
		s.stepFound[last] = s.stepFound[last] || s.keyMatches
	}
	if valueEnded {
		s.state = atColon
	}
	return n, false, nil
}

// scanLiteral consumes the bytes of a number, true, false or null, and validates the literal once it is complete.
func (s *Splitter) scanLiteral(chunk []byte) (n int, valueEnded bool, err error) {
	for n < len(chunk) && isLiteralByte(chunk[n]) && len(s.token)+n <= maxTokenBytes {
		n++
	}
	s.token = append(s.token, chunk[:n]...)
	valueEnded = n < len(chunk)
	if len(s.token) > maxTokenBytes || valueEnded && !json.Valid(s.token) {
		err = s.syntaxError(s.token, s.offset+int64(n-len(s.token)))
	}
	return n, valueEnded, err
}

func isLiteralByte(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || c == '.' || c == '-' || c == '+'
}

func (s *Splitter) syntaxError(text []byte, offset int64) error {
	return fmt.Errorf("is not valid JSON: line %d has an unexpected %.20q, at byte %d of the text", s.line, text, offset)
}

// missingStepError returns the error for a value in which the next step selects nothing, or nil if the step is
// optional.
func (s *Splitter) missingStepError(next pathStep) error {
	if next.optional {
		return nil
	}
	return fmt.Errorf("has no %s in line %d: correct the json setting, or write %[1]s? to skip documents without it", next.pathPrefix, s.line)
}

func (s *Splitter) lineTooLongError() error {
	return fmt.Errorf("has a JSON value of more than %d bytes in line %d: read its elements, as with json: '.[]' or json: '.NAME[]' on the tap, "+
		"or raise record-max", s.maxLineBytes, s.line)
}

// NeedsSplit reports whether an input is JSON but not JSON Lines: its first document spans several lines, or shares its
// line with the second. head is the start of the input, of which at most HeadBytes are examined.
//
// If certain is false, head is too short to decide, and needs might become true with more of the input. Otherwise more
// input cannot change the result. A head of HeadBytes is always enough.
func NeedsSplit(head []byte) (needs, certain bool) {
	head = head[:min(len(head), HeadBytes)]
	text := trimLeadingBlanks(head)
	if len(text) > 0 && text[0] != '{' && text[0] != '[' {
		// The input is not JSON that needs splitting, unless head ends inside a byte order mark.
		return false, !strings.HasPrefix(byteOrderMark, string(text)) || len(head) == HeadBytes
	}
	s := NewSplitter(nil, math.MaxInt) // The nil path selects entire documents.
	var out []byte
	var err error
	loneBracket := false // The first line consists of just an opening bracket.
	for i := range text {
		out, err = s.Append(out[:0], text[i:i+1])
		loneBracket = loneBracket || s.line == 2 && s.copiedBytes == 1
		switch {
		case err != nil, s.line == 2 && text[i] == '\n' && len(s.closers) == 0: // invalid JSON, or the first line ends with a complete document
			return false, true
		// The first line has two documents. If the second is a number or a string, the line is taken for plain text.
		case s.documents > 1:
			return text[i] == '}' || text[i] == ']', true
		// The first document continues beyond line 1. Its line might merely be truncated, so require more evidence: the
		// document is complete, or has been valid for many bytes, or began with a lone bracket and has a valid second line.
		case s.line > 1 && (s.documents > 0 || i >= minUnfinishedDocumentBytes), s.line > 2 && loneBracket:
			return true, true
		}
	}
	certain = len(head) == HeadBytes
	// Even a full head may end inside the first line. It needs splitting if a second document has begun there.
	return certain && s.documents > 0 && len(s.closers) > 0, certain
}
