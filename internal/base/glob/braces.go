package glob

// This file is pure: the expansion of braces, as in bash.

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// wordsMax is how many words the braces of a pattern may make: {0000..9999} fits. Each word may list directories.
	wordsMax = 10000
	// bracesMax is how many braces a pattern may open. It bounds the time that finding their ends takes.
	bracesMax = 64
)

// ExpandBraces expands the braces of a pattern, from left to right. Braces without a comma or a range are text, as in {node}.
func ExpandBraces(pattern string) (words []string, err error) {
	if strings.Count(pattern, "{") > bracesMax {
		return nil, fmt.Errorf("it has more than %d braces: use a wildcard, or a list of patterns", bracesMax)
	}
	for todo := []string{pattern}; len(todo) > 0; {
		word := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		before, after, choices := firstBraces(word)
		if choices == nil {
			words = append(words, word)
		}
		if len(words)+len(todo)+len(choices) > wordsMax {
			return nil, fmt.Errorf("its braces make more than %d words: use a wildcard", wordsMax)
		}
		for _, choice := range slices.Backward(choices) {
			todo = append(todo, before+choice+after)
		}
	}
	return words, nil
}

// firstBraces cuts a word at the first braces that expand. Without any, choices is nil.
func firstBraces(word string) (before, after string, choices []string) {
	for i := 0; i < len(word); i++ {
		switch word[i] {
		case '\\':
			i++
		case '{':
			if choices, after = alternatives(word[i+1:]); choices != nil {
				return word[:i], after, choices
			}
		}
	}
	return "", "", nil
}

// alternatives reads the text behind an opening brace.
func alternatives(text string) (choices []string, after string) {
	for i, from, depth := 0, 0, 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '{':
			depth++
		case c == '}' && depth > 0:
			depth--
		case c == ',' && depth == 0:
			choices, from = append(choices, text[from:i]), i+1
		case c == '}' && choices == nil:
			return sequence(text[:i]), text[i+1:]
		case c == '}':
			return append(choices, text[from:i]), text[i+1:]
		}
	}
	return nil, ""
}

// span matches a range of numbers or of letters, with an optional step.
var span = regexp.MustCompile(`^(?:(\d{1,18})\.\.(\d{1,18})|([a-z]\.\.[a-z]|[A-Z]\.\.[A-Z]))(?:\.\.(\d{1,9}))?$`)

// sequence returns the members of a range such as 01..12 or a..f; nil: the text is none. It stops at one more than wordsMax.
func sequence(text string) (members []string) {
	m := span.FindStringSubmatch(text)
	if m == nil {
		return nil
	}
	number := func(s string) int64 { n, _ := strconv.ParseInt(s, 10, 64); return n } // the text is digits, or empty
	from, to, step, format := number(m[1]), number(m[2]), max(number(m[4]), 1), "%d"
	switch padded := func(s string) bool { return len(s) > 1 && s[0] == '0' }; {
	case m[3] != "":
		from, to, format = int64(m[3][0]), int64(m[3][3]), "%c"
	case padded(m[1]) || padded(m[2]):
		format = fmt.Sprintf("%%0%dd", max(len(m[1]), len(m[2])))
	}
	if from > to {
		step = -step
	}
	for n := from; min(from, to) <= n && n <= max(from, to) && len(members) <= wordsMax; n += step {
		members = append(members, fmt.Sprintf(format, n))
	}
	return members
}
