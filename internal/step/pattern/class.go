package pattern

import (
	"bytes"
	"regexp/syntax"
	"slices"
	"unicode"
	"unicode/utf8"
)

// A class is a set of characters. As in package regexp, each byte that is not UTF-8 is one U+FFFD.
type class struct {
	ranges []rune    // the first and the last character of each range, in order
	sure   [256]bool // Each character that contains this byte is in the class.
	ascii  bool      // The class has only ASCII.
	mixed  bool      // It has some other characters but not all, so these must be decoded.
	stop   int       // the only byte that is not sure, or -1
}

// classOf returns the class of an expression that matches exactly one character, or nil.
func classOf(tree *syntax.Regexp) *class {
	switch {
	case tree.Op == syntax.OpCharClass:
		return newClass(tree.Rune)
	case tree.Op == syntax.OpAnyChar:
		return newClass([]rune{0, unicode.MaxRune})
	case tree.Op == syntax.OpAnyCharNotNL:
		return newClass([]rune{0, '\n' - 1, '\n' + 1, unicode.MaxRune})
	case tree.Op == syntax.OpLiteral && len(tree.Rune) == 1:
		return classOfRune(tree.Rune[0], tree.Flags)
	}
	return nil
}

func classOfRune(r rune, flags syntax.Flags) *class {
	ranges := []rune{r, r}
	if flags&syntax.FoldCase != 0 {
		for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
			ranges = append(ranges, other, other)
		}
		slices.Sort(ranges)
	}
	return newClass(ranges)
}

func newClass(ranges []rune) *class {
	c := &class{ranges: ranges, ascii: true}
	for pair := range slices.Chunk(ranges, 2) {
		last := min(pair[1], utf8.RuneSelf-1)
		if pair[0] <= utf8.RuneSelf && pair[1] == unicode.MaxRune {
			last = 0xff
		}
		for b := pair[0]; b <= last; b++ {
			c.sure[b] = true
		}
		c.ascii = pair[1] < utf8.RuneSelf
	}
	c.mixed = !c.ascii && !c.sure[0xff]
	c.stop = slices.Index(c.sure[:], false)
	if slices.Contains(c.sure[c.stop+1:], false) {
		c.stop = -1
	}
	return c
}

// width returns the length of the character at text[at] if that is in the class, or else 0.
func (c *class) width(text []byte, at int) int {
	switch {
	case at == len(text):
		return 0
	case text[at] >= utf8.RuneSelf:
		r, size := utf8.DecodeRune(text[at:])
		if i, found := slices.BinarySearch(c.ranges, r); found || i%2 == 1 {
			return size
		}
	case c.sure[text[at]]:
		return 1
	}
	return 0
}

// span returns where the characters of the class that begin at text[at] end.
func (c *class) span(text []byte, at int) int {
	if c.stop >= 0 {
		if n := bytes.IndexByte(text[at:], byte(c.stop)); n >= 0 {
			return at + n
		}
		return len(text)
	}
	for {
		for uint(at) < uint(len(text)) && c.sure[text[at]] {
			at++
		}
		if !c.mixed {
			return at
		}
		size := c.width(text, at)
		if size == 0 {
			return at
		}
		at += size
	}
}

// take is span for at most so many characters, and also returns how many there are.
func (c *class) take(text []byte, at, most int) (end, count int) {
	if c.ascii {
		end = c.span(text[:min(at+most, len(text))], at)
		return end, end - at
	}
	for ; count < most; count++ {
		size := c.width(text, at)
		if size == 0 {
			break
		}
		at += size
	}
	return at, count
}

// A byteSet has the bytes with which the rest of a match can begin, and endOfText if it can begin there.
type byteSet [endOfText + 1]bool

const endOfText = 256

func (s *byteSet) admits(text []byte, at int) bool {
	if uint(at) < uint(len(text)) {
		return s[text[at]]
	}
	return s[endOfText]
}

func (s *byteSet) add(other *byteSet) {
	for b, has := range other {
		s[b] = s[b] || has
	}
}

func (s *byteSet) meets(other *byteSet) bool {
	for b, has := range other {
		if has && s[b] {
			return true
		}
	}
	return false
}

// first returns the bytes with which a character of the class may begin.
func (c *class) first() *byteSet {
	s := new(byteSet)
	for b, sure := range c.sure {
		s[b] = sure || c.mixed && b >= utf8.RuneSelf
	}
	return s
}
