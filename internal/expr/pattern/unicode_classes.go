package pattern

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"sync"
)

// maxExpandedBytes limits what WithUnicodeClasses adds to a pattern. A negated class within brackets takes up to 14 KiB.
const maxExpandedBytes = 1 << 20

// A unicodeClass has the characters that jq gives a class, as the text between the brackets of a Go pattern.
type unicodeClass struct {
	members    string
	complement func() string
}

var (
	wordClass  = newUnicodeClass(`\pL\pM\p{Nl}\p{Nd}\p{Pc}`)
	digitClass = newUnicodeClass(`\p{Nd}`)
	spaceClass = newUnicodeClass(`\pZ\x{85}\t-\r`)

	// unicodeClasses is indexed by the name of a POSIX class, or by the letter of an escape.
	unicodeClasses = map[string]unicodeClass{
		"w": wordClass, "word": wordClass, "d": digitClass, "digit": digitClass, "s": spaceClass, "space": spaceClass,
		"alnum": newUnicodeClass(`\pL\pM\p{Nl}\p{Nd}`),
		"alpha": newUnicodeClass(`\pL\pM\p{Nl}`),
		"blank": newUnicodeClass(`\p{Zs}\t-\t`),
		"cntrl": newUnicodeClass(`\p{Cc}`),
		"graph": newUnicodeClass(`\pL\pM\pN\pP\pS\p{Cf}\p{Co}`),
		"lower": newUnicodeClass(`\p{Ll}`),
		"print": newUnicodeClass(`\pL\pM\pN\pP\pS\pZ\p{Cf}\p{Co}`),
		"punct": newUnicodeClass("\\pP$+<=>^`|~-~"),
		"upper": newUnicodeClass(`\p{Lu}`),
	}
)

// newUnicodeClass returns a class of members, which must end with a category or a range, so that a hyphen after it stays literal.
func newUnicodeClass(members string) unicodeClass {
	return unicodeClass{members, sync.OnceValue(func() string {
		tree, err := syntax.Parse("[^"+members+"]", syntax.Perl)
		if err != nil {
			panic(err)
		}
		var ranges []byte
		for pair := range slices.Chunk(tree.Rune, 2) {
			ranges = fmt.Appendf(ranges, `\x{%x}-\x{%x}`, pair[0], pair[1])
		}
		return string(ranges)
	})}
}

// These patterns match the first token of a pattern's text, outside and within brackets.
var (
	outerToken = regexp.MustCompile(`^(?s:\\Q.*?(?:\\E|$)|\\.|\[\^?\]?|[^\\\[]+)`)
	innerToken = regexp.MustCompile(`^(?s:\[:\^?[a-z]+:\]|\\.|.)`)
)

// WithUnicodeClasses returns a pattern of package regexp in which \w, \d, \s, [:alpha:] and the like cover all of Unicode, as they do
// in jq and Python. An invalid pattern is returned unchanged. The only error is ErrLarge.
func WithUnicodeClasses(text string) (string, error) {
	if !strings.ContainsAny(text, `\[`) {
		return text, nil
	}
	var expanded strings.Builder
	isInBrackets := false
	for rest := text; rest != ""; {
		token := outerToken.FindString(rest)
		if isInBrackets {
			token = innerToken.FindString(rest)
		}
		if token == "" { // a backslash at the end
			return text, nil
		}
		rest = rest[len(token):]
		if expanded.WriteString(expandClass(token, isInBrackets)); expanded.Len() > len(text)+maxExpandedBytes {
			return "", ErrLarge
		}
		isInBrackets = isInBrackets && token != "]" || token[0] == '['
	}
	if expanded.String() == text {
		return text, nil
	}
	if _, err := syntax.Parse(text, syntax.Perl); err != nil {
		return text, nil
	}
	return expanded.String(), nil
}

// expandClass returns the Unicode form of a token that names a class, and any other token unchanged.
func expandClass(token string, isInBrackets bool) string {
	var name string
	var isNegated bool
	if letter, isEscape := strings.CutPrefix(token, `\`); isEscape && len(letter) == 1 {
		name = strings.ToLower(letter)
		isNegated = name != letter
	} else if strings.HasPrefix(token, "[:") {
		name, isNegated = strings.CutPrefix(strings.Trim(token, "[:]"), "^")
	}
	switch class, isClass := unicodeClasses[name]; {
	case !isClass:
		return token
	case isInBrackets && isNegated:
		return class.complement()
	case isInBrackets:
		return class.members
	case isNegated:
		return "[^" + class.members + "]"
	default:
		return "[" + class.members + "]"
	}
}
