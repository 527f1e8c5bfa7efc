package glob

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
)

// Regexp translates a glob into a regular expression that matches the same paths, including hidden ones. word is one
// result of ExpandBraces, and must have passed Validate.
func Regexp(word string) string {
	expr := "(?s)^"
	for seg := range strings.SplitAfterSeq(string([]rune(word)), "/") { // Converting to runes makes the word valid UTF-8.
		switch seg {
		case "**/":
			expr += "(?:.*/)?"
		case "**":
			expr += ".*"
		default:
			pattern, _ := compileSegment(seg)
			expr += patternToken().ReplaceAllStringFunc(pattern, translateToken)
		}
	}
	return expr + "$"
}

// patternToken matches one bracket expression, or one possibly escaped character, of a compiled pattern.
var patternToken = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?s)\[(?:\\.|[^]])+]|\\?.`) })

// translateToken returns the regular expression for one match of patternToken.
func translateToken(token string) string {
	switch token[0] {
	case '*':
		return "[^/]*"
	case '?':
		return "[^/]"
	case '[':
		return translateBracket([]rune(strings.TrimSuffix(token[1:], "]")))
	}
	return regexp.QuoteMeta(strings.TrimPrefix(token, `\`))
}

// translateBracket returns the character class for the contents of a bracket expression.
func translateBracket(members []rune) string {
	expr := "["
	for i := 0; i < len(members); i++ {
		switch c := members[i]; {
		case i == 0 && (c == '!' || c == '^'):
			expr += "^/-/" // Exclude the slash. It is written as a range so that it cannot become the start of another one.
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
