package pattern

import (
	"bytes"
	"regexp/syntax"
	"slices"
	"unicode"
	"unicode/utf8"
)

// A charClass is a set of characters, such as [a-z] or \S, for the backtracking regex engine. It has a lookup table
// by byte, so that most text is matched without decoding UTF-8. As in package regexp, each byte that is not valid
// UTF-8 counts as one U+FFFD.
type charClass struct {
	ranges []rune // sorted pairs of the first and last character of each range
	// matchesByte is true for a byte that can be accepted without looking at its neighbors. For an ASCII byte, that means
	// that it is in the class. The other bytes are true only if the class contains all non-ASCII characters.
	matchesByte   [256]bool
	asciiOnly     bool // the class has only ASCII characters
	needsDecoding bool // the class has some non-ASCII characters but not all, so matchesByte cannot decide about them
	stopByte      int  // the only byte for which matchesByte is false, as in [^"], or -1 if there are none or several
}

// singleCharClass returns the class of an expression that matches exactly one character, and nil for any other.
func singleCharClass(tree *syntax.Regexp) *charClass {
	switch {
	case tree.Op == syntax.OpCharClass:
		return newCharClass(tree.Rune)
	case tree.Op == syntax.OpAnyChar:
		return newCharClass([]rune{0, unicode.MaxRune})
	case tree.Op == syntax.OpAnyCharNotNL:
		return newCharClass([]rune{0, '\n' - 1, '\n' + 1, unicode.MaxRune})
	case tree.Op == syntax.OpLiteral && len(tree.Rune) == 1:
		return classOfRune(tree.Rune[0], tree.Flags)
	}
	return nil
}

// classOfRune returns a class with r and, if flags ignore case, the other cases of r.
func classOfRune(r rune, flags syntax.Flags) *charClass {
	ranges := []rune{r, r}
	if flags&syntax.FoldCase != 0 {
		for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
			ranges = append(ranges, other, other)
		}
		slices.Sort(ranges)
	}
	return newCharClass(ranges)
}

func newCharClass(ranges []rune) *charClass {
	c := &charClass{ranges: ranges, asciiOnly: true}
	for pair := range slices.Chunk(ranges, 2) {
		last := min(pair[1], utf8.RuneSelf-1)
		// A range that covers all non-ASCII characters matches every byte from 0x80 on.
		if pair[0] <= utf8.RuneSelf && pair[1] == unicode.MaxRune {
			last = 0xff
		}
		for b := pair[0]; b <= last; b++ {
			c.matchesByte[b] = true
		}
		c.asciiOnly = pair[1] < utf8.RuneSelf // The ranges are sorted, so the last one decides.
	}
	c.needsDecoding = !c.asciiOnly && !c.matchesByte[0xff]
	c.stopByte = slices.Index(c.matchesByte[:], false)
	if slices.Contains(c.matchesByte[c.stopByte+1:], false) {
		c.stopByte = -1
	}
	return c
}

// matchOne returns the length in bytes of the character at text[pos] if it is in the class, and 0 otherwise.
func (c *charClass) matchOne(text []byte, pos int) int {
	switch {
	case pos == len(text):
		return 0
	case text[pos] >= utf8.RuneSelf:
		r, size := utf8.DecodeRune(text[pos:])
		// r is in the class if it is a bound of a range, or lies inside one. In the latter case, the search stops at that range's
		// upper bound, which has an odd index.
		if i, found := slices.BinarySearch(c.ranges, r); found || i%2 == 1 {
			return size
		}
	case c.matchesByte[text[pos]]:
		return 1
	}
	return 0
}

// matchRun returns the end of the longest run of characters in the class that starts at text[pos].
func (c *charClass) matchRun(text []byte, pos int) int {
	if c.stopByte >= 0 {
		if n := bytes.IndexByte(text[pos:], byte(c.stopByte)); n >= 0 {
			return pos + n
		}
		return len(text)
	}
	for {
		for uint(pos) < uint(len(text)) && c.matchesByte[text[pos]] {
			pos++
		}
		if !c.needsDecoding {
			return pos
		}
		size := c.matchOne(text, pos)
		if size == 0 {
			return pos
		}
		pos += size
	}
}

// matchUpTo is like matchRun, but matches at most maxCount characters, and also returns their number.
func (c *charClass) matchUpTo(text []byte, pos, maxCount int) (end, count int) {
	if c.asciiOnly {
		end = c.matchRun(text[:min(pos+maxCount, len(text))], pos)
		return end, end - pos
	}
	for ; count < maxCount; count++ {
		size := c.matchOne(text, pos)
		if size == 0 {
			break
		}
		pos += size
	}
	return pos, count
}

// A byteSet holds the bytes that may come next at some point of a pattern, which lets the engine skip attempts that
// cannot match. One extra element, at the index endOfText, says whether the text may also end at that point.
type byteSet [endOfText + 1]bool

const endOfText = 256

// containsByteAt reports whether s contains text[pos], or endOfText if pos is past the last byte.
func (s *byteSet) containsByteAt(text []byte, pos int) bool {
	if uint(pos) < uint(len(text)) {
		return s[text[pos]]
	}
	return s[endOfText]
}

func (s *byteSet) addAll(other *byteSet) {
	for b, has := range other {
		s[b] = s[b] || has
	}
}

func (s *byteSet) intersects(other *byteSet) bool {
	for b, has := range other {
		if has && s[b] {
			return true
		}
	}
	return false
}

// firstBytes returns the bytes with which a character of the class may start.
func (c *charClass) firstBytes() *byteSet {
	s := new(byteSet)
	for b, matches := range c.matchesByte {
		s[b] = matches || c.needsDecoding && b >= utf8.RuneSelf
	}
	return s
}
