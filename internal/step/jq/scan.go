package jq

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"unicode/utf8"
)

// depthMax is how deep arrays and objects may nest, in a line and in what gojq makes. It bounds the Go stack, and is that of encoding/json.
const depthMax = 10_000

var errDeep = fmt.Errorf("JSON nested more than %d deep", depthMax)

// A place is a constant path of member names, such as .user.country. The places of a Program form a trie.
type place struct {
	name    string
	index   int    // in scanner.spans
	lengths uint64 // bit n%64 is set if a member's name has n bytes
	members []*place
}

func (p *place) find(name []byte) *place {
	for _, member := range p.members {
		if member.name == string(name) {
			return member
		}
	}
	return nil
}

// A span is where the last value of a place lies in the line. If it starts before the span of the place above it,
// it belongs to an earlier duplicate of that place, or was not seen.
type span struct{ start, end int }

// A scanner validates a line by RFC 8259 in one pass, and notes the spans of the places.
//
// Its methods take the line and an offset, and return the offset behind what they read, or the complement of the
// offset of a mistake. The line ends in zero bytes, which stop every loop and let it read words anywhere.
type scanner struct {
	line  []byte
	spans []span
	name  []byte // the last member name that had escapes, without them
	flags flags
	deep  bool

	guesses [guessCount]guess
}

// A guess is the start of a member, up to its value, that an earlier line had at the same point. Most lines have the
// names of the line before them, and two comparisons then replace validating a name and looking it up.
type guess struct {
	words, masks [2]uint64
	size         int // 0 if there is no guess
	flags        flags
	above, place *place
}

const (
	guessCount = 512
	padding    = 32 // zero bytes behind the line: the most that is read at once

	ones  = 0x0101010101010101
	highs = 0x8080808080808080
)

func (s *scanner) scan(line []byte, root *place) (Value, error) {
	if cap(s.line) > keptBytesMax && len(line) < keptBytesMax/4 {
		s.line = nil
	}
	s.line = append(append(s.line[:0], line...), make([]byte, padding)...)
	b := s.line
	clear(s.spans)
	start := s.blanks(b, 0)
	s.flags, s.deep = 0, false
	end := s.value(b, start, root, 0, 0)
	if end < 0 {
		return null, s.mistake(line, ^end)
	}
	document := Value{b[start:end], s.flags | verbatim}
	if i := s.blanks(b, end); i < len(line) {
		return null, s.mistake(line, i)
	}
	if document.flags&spaced != 0 && bytes.IndexByte(document.text, '\n') >= 0 {
		document.flags &^= verbatim // an output is one line
	}
	return document, nil
}

func (s *scanner) mistake(line []byte, i int) error {
	switch {
	case s.deep:
		return errDeep
	case skipBlanks(line, 0) == len(line):
		return errors.New("no JSON: the line is empty")
	case i >= len(line):
		return fmt.Errorf("no JSON: the line ends too early, after column %d", utf8.RuneCount(line))
	}
	column := utf8.RuneCount(line[:i]) + 1
	r, size := utf8.DecodeRune(line[i:])
	if r == utf8.RuneError && size == 1 {
		return fmt.Errorf("no JSON: byte 0x%02x at column %d is not UTF-8", line[i], column)
	}
	return fmt.Errorf("no JSON: unexpected %q at column %d", string(r), column)
}

func (s *scanner) blanks(b []byte, i int) int {
	for b[i] <= ' ' && blank(b[i]) {
		s.flags |= spaced
		i++
	}
	return i
}

// value reads a value that lies at place p, if that is not nil. Its members use the guesses from point on.
func (s *scanner) value(b []byte, i int, p *place, depth int, point uint) int {
	switch b[i] {
	case '"':
		return s.text(b, i+1)
	case '{':
		return s.object(b, i+1, p, depth+1, point)
	case '[':
		return s.array(b, i+1, depth+1, point)
	case 't':
		return scanWord(b, i, "true")
	case 'f':
		return scanWord(b, i, "false")
	case 'n':
		return scanWord(b, i, "null")
	}
	return scanNumber(b, i)
}

// object is the hot loop: guessed names, short plain strings and whole numbers are read without a call.
func (s *scanner) object(b []byte, i int, p *place, depth int, point uint) int {
	if depth > depthMax {
		s.deep = true
		return ^i
	}
	if i = s.blanks(b, i); b[i] == '}' {
		return i + 1
	}
	for ; ; point++ {
		g, next := &s.guesses[point%guessCount], b[i:i+16]
		if (word(next)^g.words[0])&g.masks[0]|(word(next[8:])^g.words[1])&g.masks[1] == 0 && g.above == p && g.size > 0 {
			i += g.size
			s.flags |= g.flags
		} else if i = s.label(b, i, p, g); i < 0 {
			return i
		}
		start, member := i, g.place
		switch c := b[i]; {
		case c == '"':
			if i = plainEnd(b, i+1); b[i] == '"' {
				i++
			} else {
				i = s.text(b, i)
			}
		case c-'1' < 9:
			if i = digitsEnd(b, i+1); b[i] != ',' {
				i = scanFraction(b, i)
			}
		default:
			start = s.blanks(b, i)
			i = s.value(b, start, member, depth, point*29+131) // any point that others seldom have
		}
		if i < 0 {
			return i
		}
		if member != nil {
			s.spans[member.index] = span{start, i}
		}
		if b[i] != ',' {
			if i = s.blanks(b, i); b[i] == '}' {
				return i + 1
			} else if b[i] != ',' {
				return ^i
			}
		}
		i++
	}
}

// label reads a member up to its value, and makes that the guess if it is short.
func (s *scanner) label(b []byte, start int, p *place, g *guess) int {
	before := s.flags
	s.flags = 0
	open := s.blanks(b, start)
	if b[open] != '"' {
		return ^open
	}
	i := plainEnd(b, open+1)
	name := b[open+1 : i]
	if b[i] == '"' {
		i++
	} else if i = s.text(b, i); i < 0 {
		return i
	} else if p != nil {
		s.name = appendUnescaped(s.name[:0], b[open+1:i-1])
		name = s.name
	}
	if i = s.blanks(b, i); b[i] != ':' {
		return ^i
	}
	i = s.blanks(b, i+1)
	g.size, g.flags, g.above, g.place = 0, s.flags, p, nil
	if p != nil && p.lengths>>(uint(len(name))%64)&1 != 0 {
		g.place = p.find(name)
	}
	if size := uint(i - start); size <= 16 {
		g.size = int(size)
		g.words[0], g.masks[0] = word(b[start:]), 1<<(8*size)-1
		g.words[1], g.masks[1] = word(b[start+8:]), 1<<(8*(max(size, 8)-8))-1
	}
	s.flags |= before
	return i
}

func (s *scanner) array(b []byte, i, depth int, point uint) int {
	if depth > depthMax {
		s.deep = true
		return ^i
	}
	if i = s.blanks(b, i); b[i] == ']' {
		return i + 1
	}
	for {
		if i = s.value(b, i, nil, depth, point); i < 0 {
			return i
		}
		if i = s.blanks(b, i); b[i] == ']' {
			return i + 1
		} else if b[i] != ',' {
			return ^i
		}
		i = s.blanks(b, i+1)
	}
}

func word(b []byte) uint64 { return binary.LittleEndian.Uint64(b) }

// stops sets the high bit of the first byte of a word that is a quote, a backslash, a control character or not
// ASCII. Flipping bit 1 moves the quote to 0x20, next to the control characters, so one subtraction finds them all.
func stops(w uint64) uint64 {
	return (((w ^ 2*ones) - 0x21*ones) | ((w ^ '\\'*ones) - ones)) & highs
}

// plainEnd returns the offset of the first byte that stops finds. It gives up after 32 bytes.
func plainEnd(b []byte, i int) int {
	for end := i + 32; i < end; i += 8 {
		if found := stops(binary.LittleEndian.Uint64(b[i : i+8])); found != 0 {
			return i + bits.TrailingZeros64(found)>>3
		}
	}
	return i
}

// text reads the rest of a string.
func (s *scanner) text(b []byte, i int) int {
	var seen uint64
	for start, clean := i, 0; ; {
		w := word(b[i : i+8])
		seen |= w
		found := stops(w) &^ w
		if found == 0 {
			i += 8
			for clean++; clean > 3; i += 32 { // a long run
				next := b[i : i+32]
				w0, w1, w2, w3 := word(next), word(next[8:]), word(next[16:]), word(next[24:])
				if seen |= w0 | w1 | w2 | w3; stops(w0)&^w0|stops(w1)&^w1|stops(w2)&^w2|stops(w3)&^w3 != 0 {
					clean = 0
					break
				}
			}
			continue
		}
		switch i += bits.TrailingZeros64(found) >> 3; b[i] {
		case '"':
			if seen&highs != 0 && !utf8.Valid(b[start:i]) {
				return ^firstInvalid(b, start)
			}
			return i + 1
		case '\\':
			if i, clean = s.escape(b, i+1), 0; i < 0 {
				return i
			}
		default:
			return ^i
		}
	}
}

func (s *scanner) escape(b []byte, i int) int {
	switch b[i] {
	case '"', '\\', 'b', 'f', 'n', 'r', 't':
		return i + 1
	case '/':
		s.flags |= escaped
		return i + 1
	case 'u':
		s.flags |= escaped
		for j := i + 1; j < i+5; j++ {
			if b[j]-'0' > 9 && (b[j]|0x20)-'a' > 5 {
				return ^j
			}
		}
		return i + 5
	}
	return ^i
}

func firstInvalid(b []byte, i int) int {
	for {
		r, size := utf8.DecodeRune(b[i:])
		if r == utf8.RuneError && size <= 1 {
			return i
		}
		i += size
	}
}

func scanWord(b []byte, i int, want string) int {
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
		return scanFraction(b, i+1)
	case b[i]-'1' < 9:
		return scanFraction(b, digitsEnd(b, i+1))
	}
	return ^i
}

// scanFraction reads what may follow the whole part of a number.
func scanFraction(b []byte, i int) int {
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

// digitsEnd returns the offset of the first byte that is no digit. It has no branch that depends on a short number's length.
func digitsEnd(b []byte, i int) int {
	for ; ; i += 8 {
		w := word(b[i : i+8])
		if found := (((w ^ '0'*ones) + 0x76*ones) | w) & highs; found != 0 {
			return i + bits.TrailingZeros64(found)>>3
		}
	}
}
