package pattern

// \b and \B follow Unicode, as \w does. Package regexp knows only ASCII there, so a search that needs it is rejected where the
// difference could matter.

import (
	"bytes"
	"errors"
	"regexp/syntax"
	"slices"
	"unicode"
	"unicode/utf8"
)

// ErrWordBoundary reports a search whose \b would look only at ASCII.
var ErrWordBoundary = errors.New(`in this search, \b knows only ASCII, but the text has other letters: write (^|\W) or (\W|$) instead`)

// isNonASCIIWord reports whether r is in wordClass, and not in ASCII.
func isNonASCIIWord(r rune) bool {
	return r >= utf8.RuneSelf && unicode.In(r, unicode.L, unicode.M, unicode.Nl, unicode.Nd, unicode.Pc)
}

// asASCIIWord returns r, or in its place a character that package syntax counts as part of a word.
func asASCIIWord(r rune) rune {
	if isNonASCIIWord(r) {
		return '_'
	}
	return r
}

func hasWordBoundary(tree *syntax.Regexp) bool {
	return tree.Op == syntax.OpWordBoundary || tree.Op == syntax.OpNoWordBoundary || slices.ContainsFunc(tree.Sub, hasWordBoundary)
}

// CheckWordBoundaries returns ErrWordBoundary if package regexp may find other word boundaries in text than a Matcher does.
func (p *Pattern) CheckWordBoundaries(text []byte) error {
	if p.hasWordBoundary && bytes.ContainsFunc(text, isNonASCIIWord) {
		return ErrWordBoundary
	}
	return nil
}

// Match is regexp.Regexp.Match with Unicode's word boundaries, unless the search is too costly for a Matcher.
func (p *Pattern) Match(text []byte) bool {
	if p.CheckWordBoundaries(text) != nil {
		m := p.NewMatcher()
		m.resetBudget(text)
		if isFound := m.searchFrom(text, 0); m.stepsLeft >= 0 {
			return isFound
		}
	}
	return p.Regexp.Match(text)
}
