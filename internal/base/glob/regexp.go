package glob

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
)

// Regexp returns a regular expression for the files that a word matches, hidden or not. The word has passed Check.
func Regexp(word string) string {
	expr := "(?s)^"
	for seg := range strings.SplitAfterSeq(string([]rune(word)), "/") { // As runes, it is UTF-8.
		switch seg {
		case "**/":
			expr += "(?:.*/)?"
		case "**":
			expr += ".*"
		default:
			pattern, _ := compile(seg)
			expr += wildcard().ReplaceAllStringFunc(pattern, translate)
		}
	}
	return expr + "$"
}

// wildcard matches a bracket or one character of a compiled pattern.
var wildcard = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?s)\[(?:\\.|[^]])+]|\\?.`) })

// translate returns the expression of what wildcard has matched.
func translate(part string) string {
	switch part[0] {
	case '*':
		return "[^/]*"
	case '?':
		return "[^/]"
	case '[':
		return translateBracket([]rune(strings.TrimSuffix(part[1:], "]")))
	}
	return regexp.QuoteMeta(strings.TrimPrefix(part, `\`))
}

func translateBracket(members []rune) string {
	expr := "["
	for i := 0; i < len(members); i++ {
		switch c := members[i]; {
		case i == 0 && (c == '!' || c == '^'):
			expr += "^/-/" // As a range, the slash cannot begin another.
		case c == '-':
			expr += "-"
		case c == '\\' && i+1 < len(members):
			i++
			fallthrough
		default:
			expr += fmt.Sprintf(`\x{%x}`, members[i])
		}
	}
	return expr + "]"
}
