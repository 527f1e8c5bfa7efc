package glob

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
)

// Regexp translates a glob into a regular expression that matches the same paths, including names that begin with a
// dot. globPattern must have no brace alternatives (see ExpandBraces), and must have passed Validate.
func Regexp(globPattern string) string {
	expr := "(?s)^"
	// A regular expression must be valid UTF-8. Converting to runes and back replaces any invalid bytes.
	for seg := range strings.SplitAfterSeq(string([]rune(globPattern)), "/") {
		switch seg {
		case "**/":
			expr += "(?:.*/)?"
		case "**":
			expr += ".*"
		default:
			// compileSegment returns an equivalent glob, in which POSIX classes such as [:digit:] are replaced by their characters.
			pattern, _ := compileSegment(seg)
			expr += patternToken().ReplaceAllStringFunc(pattern, translateToken)
		}
	}
	return expr + "$"
}

// patternToken matches one bracket expression, or one possibly escaped character, of a glob from compileSegment.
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
			// A negated class must not match the path separator, so exclude the slash too. It is written as the one-character range
			// /-/. After a single slash, a hyphen at the start of the remaining members would be read as a range from the slash.
			expr += "^/-/"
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
