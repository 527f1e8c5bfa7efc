package glob

// This file implements brace expansion as in bash, the first step in resolving a glob pattern. It turns a pattern into
// "words": patterns without alternatives, which may still contain wildcards. It does no I/O.

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// maxWords is the most words that one pattern may expand to; {0000..9999} just fits. The limit exists because each
	// word may cause directories to be listed.
	maxWords = 10000
	// maxBraces is the most opening braces in a pattern. It bounds the time spent searching for the closing ones.
	maxBraces = 64
)

// ExpandBraces expands the braces of a pattern from left to right, so a{1,2}* gives the words a1* and a2*. Braces
// that contain neither a comma nor a range, as in {node}, are literal text.
func ExpandBraces(pattern string) (words []string, err error) {
	if strings.Count(pattern, "{") > maxBraces {
		return nil, fmt.Errorf("it has more than %d braces: use a wildcard, or a list of patterns", maxBraces)
	}
	for stack := []string{pattern}; len(stack) > 0; {
		word := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		before, after, alternatives := splitAtFirstBraces(word)
		if alternatives == nil {
			words = append(words, word)
		}
		if len(words)+len(stack)+len(alternatives) > maxWords {
			return nil, fmt.Errorf("its braces expand to more than %d patterns: use a wildcard", maxWords)
		}
		for _, alternative := range slices.Backward(alternatives) {
			stack = append(stack, before+alternative+after)
		}
	}
	return words, nil
}

// splitAtFirstBraces finds the first pair of braces that holds a comma-separated list or a range. It returns the
// alternatives that those braces stand for, and the text on either side. alternatives is nil if there is no such pair.
func splitAtFirstBraces(word string) (before, after string, alternatives []string) {
	for i := 0; i < len(word); i++ {
		switch word[i] {
		case '\\':
			i++
		case '{':
			if alternatives, after = parseAlternatives(word[i+1:]); alternatives != nil {
				return word[:i], after, alternatives
			}
		}
	}
	return "", "", nil
}

// parseAlternatives parses the text that follows an opening brace. It returns the alternatives and the text after the
// closing brace. alternatives is nil if the brace is not closed, or encloses neither a list nor a range.
func parseAlternatives(text string) (alternatives []string, after string) {
	for i, from, depth := 0, 0, 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '{':
			depth++
		case c == '}' && depth > 0:
			depth--
		case c == ',' && depth == 0:
			alternatives, from = append(alternatives, text[from:i]), i+1
		case c == '}' && alternatives == nil:
			return expandRange(text[:i]), text[i+1:]
		case c == '}':
			return append(alternatives, text[from:i]), text[i+1:]
		}
	}
	return nil, ""
}

// rangeSyntax matches a range of numbers or of letters, with an optional step. Groups 1 and 2 are the first and the last
// number, group 3 is an entire range of letters such as a..f, and group 4 is the step.
var rangeSyntax = regexp.MustCompile(`^(?:(\d{1,18})\.\.(\d{1,18})|([a-z]\.\.[a-z]|[A-Z]\.\.[A-Z]))(?:\.\.(\d{1,9}))?$`)

// expandRange returns the members of a range such as 01..12 or a..f, or nil if text is not a range. It stops after
// maxWords+1 members, which is enough for the caller to reject the pattern.
func expandRange(text string) (members []string) {
	m := rangeSyntax.FindStringSubmatch(text)
	if m == nil {
		return nil
	}
	parseInt := func(s string) int64 { n, _ := strconv.ParseInt(s, 10, 64); return n } // s is digits, or empty
	from, to, step, format := parseInt(m[1]), parseInt(m[2]), max(parseInt(m[4]), 1), "%d"
	switch isZeroPadded := func(s string) bool { return len(s) > 1 && s[0] == '0' }; {
	case m[3] != "":
		from, to, format = int64(m[3][0]), int64(m[3][3]), "%c"
	case isZeroPadded(m[1]) || isZeroPadded(m[2]):
		format = fmt.Sprintf("%%0%dd", max(len(m[1]), len(m[2])))
	}
	if from > to {
		step = -step
	}
	for n := from; min(from, to) <= n && n <= max(from, to) && len(members) <= maxWords; n += step {
		members = append(members, fmt.Sprintf(format, n))
	}
	return members
}
