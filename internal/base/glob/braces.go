package glob

// This file implements brace expansion as in bash, the first step in resolving a glob pattern. It turns a pattern into
// "words": patterns without alternatives, which may still contain wildcards. It does no I/O.

import (
	"fmt"
	"strings"

	"mvdan.cc/sh/v3/expand"
	"mvdan.cc/sh/v3/syntax"
)

const (
	// maxWords is the most words that one pattern may expand to; {0000..9999} just fits. The limit exists because each
	// word may cause directories to be listed.
	maxWords = 10000
	// maxBraces is the most opening braces in a pattern. It bounds the work for each word.
	maxBraces = 64
)

// ExpandBraces expands the braces of a pattern from left to right, so a{1,2}* gives the words a1* and a2*. Braces
// that contain neither a comma nor a range, as in {node}, are literal text.
func ExpandBraces(pattern string) (words []string, err error) {
	if strings.Count(pattern, "{") > maxBraces {
		return nil, fmt.Errorf("it has more than %d braces: use a wildcard, or a list of patterns", maxBraces)
	}
	word := shellWord(pattern)
	if !syntax.SplitBraces(word) {
		return []string{pattern}, nil
	}
	for expanded, err := range expand.BracesSeq(nil, word) {
		if err != nil || len(words) == maxWords {
			return nil, fmt.Errorf("its braces expand to more than %d patterns: use a wildcard", maxWords)
		}
		words = append(words, expanded.Lit())
	}
	return words, nil
}

// shellWord returns text as a word of the shell in which only braces and backslashes have a meaning.
func shellWord(text string) *syntax.Word {
	return &syntax.Word{Parts: []syntax.WordPart{&syntax.Lit{Value: text}}}
}
