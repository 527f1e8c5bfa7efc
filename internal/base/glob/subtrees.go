package glob

import (
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
)

// Subtrees is the set of the paths that some patterns match, and of all paths below those. Wildcards also match hidden
// names. The zero value is empty.
type Subtrees struct{ compiled []string }

// NewSubtrees compiles patterns, and ignores those that Validate rejects.
func NewSubtrees(patterns []string) (s Subtrees) {
	for _, pattern := range patterns {
		words, _ := ExpandBraces(pattern)
		for _, word := range words {
			if compiled, ok := compileWord(strings.TrimSuffix(word, "/**")); ok {
				s.compiled = append(s.compiled, compiled, compiled+"/**")
			}
		}
	}
	return s
}

// Contains reports whether path is in the set. It accesses no file.
func (s Subtrees) Contains(path string) bool {
	return slices.ContainsFunc(s.compiled, func(word string) bool { return doublestar.MatchUnvalidated(word, mapInvalidBytes(path)) })
}
