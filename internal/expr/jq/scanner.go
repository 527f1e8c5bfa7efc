package jq

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"unicode/utf8"

	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
)

// maxNestingDepth limits how deeply arrays and objects may nest. It applies to input lines, and to the values built by
// gojq, the interpreter for the jq filters that this package cannot run itself. It bounds the Go stack, and equals the
// limit of encoding/json.
const maxNestingDepth = 10_000

var errTooDeep = fmt.Errorf("JSON nested more than %d deep", maxNestingDepth)

// A pathNode is a node in the trie of the constant paths, such as .user.country, that a role's jq filters read.
type pathNode struct {
	name             string // the path's last component, such as "country"
	index            int    // the index into scanner.spans
	childNameLengths uint64 // bit n%64 is set if a child's name has n bytes; rules out most names quickly
	children         []*pathNode
}

func (p *pathNode) findChild(name []byte) *pathNode {
	for _, child := range p.children {
		if child.name == string(name) {
			return child
		}
	}
	return nil
}

// A span is the byte range of the value that the line has at a path. If member names repeat, the last value counts.
//
// A span is valid only if it does not start before the span of its parent path. A path that was not found keeps the zero
// span. In {"a":{"b":1},"a":{}}, the span of .a.b is left over from the first "a", and so starts before that of .a.
type span struct{ start, end int }

// A scanner validates a line of JSON according to RFC 8259 in one pass. On the way it records the span of each path
// that the jq filters read, so that they can access those values without decoding or searching the line.
//
// The scan functions take the line and an offset. They return the offset after what they have read or, on an error,
// the bitwise complement of the error's offset, which is negative. The line is followed by zero bytes, which
// terminate every loop and make it safe to load a word of eight bytes at any offset.
type scanner struct {
	line    []byte     // a copy of the line, followed by paddingBytes zero bytes
	spans   []span     // by pathNode.index
	nameBuf []byte     // the unescaped form of the latest member name that had escapes
	flags   valueFlags // whether the line has whitespace or unnecessary escapes
	tooDeep bool       // the error is that maxNestingDepth was exceeded

	predictions [numPredictions]namePrediction // indexed by a hash of the member's ordinal number and those of the members that enclose it
}

// A namePrediction caches the text before a member's value, such as `"status":`, from the same position in an earlier
// line. Most lines have the same names as the previous one. The scanner then only compares two 8-byte words with the
// prediction, instead of validating the name and looking it up in the trie.
//
// Without predictions, a run that counts lines by one of their nine members takes about 1.2 times as long.
type namePrediction struct {
	words, masks [2]uint64  // the text, and masks that select its bytes
	size         int        // the length of the text; 0 if there is no prediction
	flags        valueFlags // what the text adds to scanner.flags
	parent, node *pathNode  // the paths of the object and of the member; nil if not in the trie
}

const (
	numPredictions = 512
	paddingBytes   = 32 // the most that is read in one step
)

// scan copies and validates line, and records the spans of the paths below root, which may be nil. The result
// points into the copy.
func (s *scanner) scan(line []byte, root *pathNode) (Value, error) {
	// Release a buffer that an unusually long line has left behind.
	if cap(s.line) > maxRetainedBufferBytes && len(line) < maxRetainedBufferBytes/4 {
		s.line = nil
	}
	s.line = append(append(s.line[:0], line...), make([]byte, paddingBytes)...)
	b := s.line
	clear(s.spans)
	start := s.scanWhitespace(b, 0)
	s.flags, s.tooDeep = 0, false
	end := s.scanValue(b, start, root, 0, 0)
	if end < 0 {
		return nullValue, s.syntaxError(line, ^end)
	}
	// flagVerbatim marks the unchanged line, which is output exactly as it was received.
	document := Value{b[start:end], s.flags | flagVerbatim}
	if i := s.scanWhitespace(b, end); i < len(line) {
		return nullValue, s.syntaxError(line, i)
	}
	if document.flags&flagWhitespace != 0 && bytes.IndexByte(document.text, '\n') >= 0 {
		document.flags &^= flagVerbatim // An output must be a single line.
	}
	return document, nil
}

// syntaxError describes the error at offset i of line.
func (s *scanner) syntaxError(line []byte, i int) error {
	switch {
	case s.tooDeep:
		return errTooDeep
	case rawjson.SkipWhitespace(line, 0) == len(line):
		return errors.New("not JSON: the line is empty")
	case i >= len(line):
		return fmt.Errorf("not JSON: the line ends too early, after column %d", utf8.RuneCount(line))
	}
	column := utf8.RuneCount(line[:i]) + 1
	r, size := utf8.DecodeRune(line[i:])
	if r == utf8.RuneError && size == 1 {
		return fmt.Errorf("not JSON: byte 0x%02x at column %d is not UTF-8: %s", line[i], column, jsonl.EncodingRemedy)
	}
	return fmt.Errorf("not JSON: unexpected %q at column %d", string(r), column)
}

func (s *scanner) scanWhitespace(b []byte, i int) int {
	for rawjson.IsWhitespace(b[i]) {
		s.flags |= flagWhitespace
		i++
	}
	return i
}

// scanValue reads any value. path is its node in the trie, or nil. If the value is an object, its first member uses
// the entry of s.predictions at predictionIndex, and each further member the next entry.
func (s *scanner) scanValue(b []byte, i int, path *pathNode, depth int, predictionIndex uint) int {
	switch b[i] {
	case '"':
		return s.scanString(b, i+1)
	case '{':
		return s.scanObject(b, i+1, path, depth+1, predictionIndex)
	case '[':
		return s.scanArray(b, i+1, depth+1, predictionIndex)
	case 't':
		return scanKeyword(b, i, "true")
	case 'f':
		return scanKeyword(b, i, "false")
	case 'n':
		return scanKeyword(b, i, "null")
	}
	return scanNumber(b, i)
}

// scanObject reads an object, starting after its opening brace. It is the hot loop, so it reads predicted names,
// short plain strings and integers without function calls.
func (s *scanner) scanObject(b []byte, i int, path *pathNode, depth int, predictionIndex uint) int {
	if depth > maxNestingDepth {
		s.tooDeep = true
		return ^i
	}
	if i = s.scanWhitespace(b, i); b[i] == '}' {
		return i + 1
	}
	for ; ; predictionIndex++ {
		pred, next := &s.predictions[predictionIndex%numPredictions], b[i:i+16]
		// Skip the name if the next 16 bytes start with the predicted text, and the prediction is for the same object path.
		if (loadWord(next)^pred.words[0])&pred.masks[0]|(loadWord(next[8:])^pred.words[1])&pred.masks[1] == 0 && pred.parent == path && pred.size > 0 {
			i += pred.size
			s.flags |= pred.flags
		} else if i = s.scanMemberName(b, i, path, pred); i < 0 {
			return i
		}
		start, child := i, pred.node
		switch c := b[i]; {
		case c == '"':
			if i = plainTextEnd(b, i+1); b[i] == '"' {
				i++
			} else {
				i = s.scanString(b, i)
			}
		case c-'1' < 9: // a digit from 1 to 9; smaller bytes wrap around
			if i = digitsEnd(b, i+1); b[i] != ',' {
				i = scanFractionAndExponent(b, i)
			}
		default:
			start = s.scanWhitespace(b, i)
			// Scramble the index, so that the members of a nested value are unlikely to share entries of s.predictions with
			// other members.
			i = s.scanValue(b, start, child, depth, predictionIndex*29+131)
		}
		if i < 0 {
			return i
		}
		if child != nil {
			s.spans[child.index] = span{start, i}
		}
		if b[i] != ',' {
			if i = s.scanWhitespace(b, i); b[i] == '}' {
				return i + 1
			} else if b[i] != ',' {
				return ^i
			}
		}
		i++
	}
}

// scanMemberName reads a member's name and colon, up to the start of its value, and stores the member's path in pred. If
// that text has at most 16 bytes, it becomes the new prediction.
func (s *scanner) scanMemberName(b []byte, start int, path *pathNode, pred *namePrediction) int {
	savedFlags := s.flags
	s.flags = 0
	openQuote := s.scanWhitespace(b, start)
	if b[openQuote] != '"' {
		return ^openQuote
	}
	i := plainTextEnd(b, openQuote+1)
	name := b[openQuote+1 : i]
	if b[i] == '"' {
		i++
	} else if i = s.scanString(b, i); i < 0 {
		return i
	} else if path != nil {
		s.nameBuf = rawjson.AppendUnescaped(s.nameBuf[:0], b[openQuote+1:i-1])
		name = s.nameBuf
	}
	if i = s.scanWhitespace(b, i); b[i] != ':' {
		return ^i
	}
	i = s.scanWhitespace(b, i+1)
	pred.size, pred.flags, pred.parent, pred.node = 0, s.flags, path, nil
	if path != nil && path.childNameLengths>>(uint(len(name))%64)&1 != 0 {
		pred.node = path.findChild(name)
	}
	if size := uint(i - start); size <= 16 {
		pred.size = int(size)
		pred.words[0], pred.masks[0] = loadWord(b[start:]), 1<<(8*size)-1
		pred.words[1], pred.masks[1] = loadWord(b[start+8:]), 1<<(8*(max(size, 8)-8))-1
	}
	s.flags |= savedFlags
	return i
}

func (s *scanner) scanArray(b []byte, i, depth int, predictionIndex uint) int {
	if depth > maxNestingDepth {
		s.tooDeep = true
		return ^i
	}
	if i = s.scanWhitespace(b, i); b[i] == ']' {
		return i + 1
	}
	for {
		if i = s.scanValue(b, i, nil, depth, predictionIndex); i < 0 {
			return i
		}
		if i = s.scanWhitespace(b, i); b[i] == ']' {
			return i + 1
		} else if b[i] != ',' {
			return ^i
		}
		i = s.scanWhitespace(b, i+1)
	}
}

func loadWord(b []byte) uint64 { return binary.LittleEndian.Uint64(b) }

// plainTextEnd returns the offset of the first byte that rawjson.NonPlainByteMask flags, but examines at most 32 bytes.
func plainTextEnd(b []byte, i int) int {
	for end := i + 32; i < end; i += 8 {
		if found := rawjson.NonPlainByteMask(binary.LittleEndian.Uint64(b[i : i+8])); found != 0 {
			return i + bits.TrailingZeros64(found)>>3
		}
	}
	return i
}

// scanString reads the remainder of a string, including its closing quote.
func (s *scanner) scanString(b []byte, i int) int {
	var orOfWords uint64 // has a high bit set if there are non-ASCII bytes, so that UTF-8 must be validated
	for start, plainWords := i, 0; ; {
		w := loadWord(b[i : i+8])
		orOfWords |= w
		// Do not stop at non-ASCII bytes, which are validated at the end. Their high bit is set in w, so &^ w removes them.
		found := rawjson.NonPlainByteMask(w) &^ w
		if found == 0 {
			i += 8
			for plainWords++; plainWords > 3; i += 32 { // In a long run of plain text, read four words at a time.
				next := b[i : i+32]
				w0, w1, w2, w3 := loadWord(next), loadWord(next[8:]), loadWord(next[16:]), loadWord(next[24:])
				orOfWords |= w0 | w1 | w2 | w3
				if rawjson.NonPlainByteMask(w0)&^w0|rawjson.NonPlainByteMask(w1)&^w1|
					rawjson.NonPlainByteMask(w2)&^w2|rawjson.NonPlainByteMask(w3)&^w3 != 0 {
					plainWords = 0
					break
				}
			}
			continue
		}
		switch i += bits.TrailingZeros64(found) >> 3; b[i] {
		case '"':
			if orOfWords&rawjson.HighBits != 0 && !utf8.Valid(b[start:i]) {
				return ^firstInvalidUTF8(b, start)
			}
			return i + 1
		case '\\':
			if i, plainWords = s.scanEscape(b, i+1), 0; i < 0 {
				return i
			}
		default:
			return ^i
		}
	}
}

// scanEscape reads an escape sequence, starting after its backslash.
func (s *scanner) scanEscape(b []byte, i int) int {
	switch b[i] {
	case '"', '\\', 'b', 'f', 'n', 'r', 't':
		return i + 1
	case '/':
		s.flags |= flagExtraEscapes
		return i + 1
	case 'u':
		s.flags |= flagExtraEscapes
		for j := i + 1; j < i+5; j++ {
			if b[j]-'0' > 9 && (b[j]|0x20)-'a' > 5 {
				return ^j
			}
		}
		return i + 5
	}
	return ^i
}

func firstInvalidUTF8(b []byte, i int) int {
	for {
		r, size := utf8.DecodeRune(b[i:])
		if r == utf8.RuneError && size <= 1 {
			return i
		}
		i += size
	}
}

func scanKeyword(b []byte, i int, want string) int {
	for j := range len(want) {
		if b[i+j] != want[j] {
			return ^(i + j)
		}
	}
	return i + len(want)
}

func scanNumber(b []byte, i int) int {
	if b[i] == '-' {
		i++
	}
	switch {
	case b[i] == '0':
		return scanFractionAndExponent(b, i+1)
	case b[i]-'1' < 9:
		return scanFractionAndExponent(b, digitsEnd(b, i+1))
	}
	return ^i
}

// scanFractionAndExponent reads what follows the integer part of a number. Both parts are optional.
func scanFractionAndExponent(b []byte, i int) int {
	if b[i] == '.' {
		if i++; b[i]-'0' > 9 {
			return ^i
		}
		i = digitsEnd(b, i)
	}
	if b[i]|0x20 == 'e' {
		if i++; b[i] == '+' || b[i] == '-' {
			i++
		}
		if b[i]-'0' > 9 {
			return ^i
		}
		i = digitsEnd(b, i)
	}
	return i
}

// digitsEnd returns the offset of the first byte that is not a digit. It tests eight bytes at a time, so no branch
// depends on the length of a short number.
func digitsEnd(b []byte, i int) int {
	for ; ; i += 8 {
		w := loadWord(b[i : i+8])
		// XOR maps the digits to 0 through 9, and adding 0x76 sets the high bit of any larger byte.
		if found := (((w ^ '0'*rawjson.LowBits) + 0x76*rawjson.LowBits) | w) & rawjson.HighBits; found != 0 {
			return i + bits.TrailingZeros64(found)>>3
		}
	}
}
