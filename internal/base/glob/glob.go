// Package glob finds files by shell patterns:
//
//	[a-z] [!_] [^_] [[:digit:]] ? *   match within one file name
//	**                                matches zero or more directories
//	{a,b} {01..12}                    expand to one pattern per alternative
//	\*                                matches the character itself
//
// As in the shell, braces are expanded first, and each resulting pattern is called a word.
//
// A name that begins with a dot is hidden: it only matches a pattern that also begins with a dot. ** does not follow
// symbolic links. Patterns and names are byte strings, and need not be UTF-8. The package never writes to the file
// system, and starts no goroutines.
package glob

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/bmatcuk/doublestar/v4"
	"mvdan.cc/sh/v3/syntax"
)

var wildcardEscaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// Quote returns a pattern that matches only the given path. It escapes braces only if they would expand or are
// unbalanced. A tap's partition is named after the text of its pattern, so a needless escape would change the name under
// which the tap's position is stored.
func Quote(path string) string {
	quoted := wildcardEscaper.Replace(path)
	if syntax.SplitBraces(shellWord(quoted)) || strings.Count(path, "{") != strings.Count(path, "}") {
		return strings.ReplaceAll(quoted, "{", `\{`)
	}
	return quoted
}

// JoinByWildcards returns a pattern that matches the literals in their order, with a * between each two of them.
func JoinByWildcards(literals []string) string {
	quoted := make([]string, len(literals))
	for i, literal := range literals {
		quoted[i] = Quote(literal)
	}
	return strings.Join(quoted, "*")
}

// Validate checks the syntax of a pattern. It does not access the file system, so the result holds on any machine.
func Validate(pattern string) error {
	if pattern == "" {
		return errors.New("the pattern is empty")
	}
	words, err := ExpandBraces(pattern)
	for _, word := range words {
		for seg := range strings.SplitSeq(word, "/") {
			if _, err := compileSegment(seg); err != nil {
				return err
			}
		}
	}
	return err
}

// LiteralPrefix returns the unescaped text before the first wildcard of a word, and whether the word has no wildcard
// at all. A word is a pattern whose braces have been expanded, and must come from ExpandBraces.
func LiteralPrefix(word string) (text string, isLiteral bool) {
	var b []byte
	for i := 0; i < len(word); i++ {
		if strings.IndexByte("*?[", word[i]) >= 0 {
			return string(b), false
		}
		if word[i] == '\\' && i+1 < len(word) {
			i++
		}
		b = append(b, word[i])
	}
	return string(b), true
}

// FixedDir returns the directory above the first wildcard or brace of a pattern, without a final slash.
func FixedDir(pattern string) string {
	beforeBraces, _, _ := strings.Cut(pattern, "{")
	prefix, _ := LiteralPrefix(beforeBraces)
	return prefix[:max(strings.LastIndexByte(prefix, '/'), 0)]
}

// Match reports whether a word matches a path. Hidden names get no special treatment, and no file is accessed.
func Match(word, path string) bool {
	compiled, ok := compileWord(word)
	return ok && doublestar.MatchUnvalidated(compiled, mapInvalidBytes(path))
}

// compileWord translates a word into the syntax of package doublestar.
func compileWord(word string) (compiled string, ok bool) {
	segs := strings.Split(word, "/")
	for i, seg := range segs {
		var err error
		if segs[i], err = compileSegment(seg); err != nil {
			return "", false
		}
	}
	return strings.Join(segs, "/"), true
}

// posixClasses lists the members of the character classes in the POSIX locale.
var posixClasses = map[string]string{
	"alnum": "0-9A-Za-z", "alpha": "A-Za-z", "blank": " \t", "cntrl": "\x01-\x1f\x7f", "digit": "0-9", "graph": `\!-~`, "lower": "a-z",
	"print": " -~", "punct": "\\!-.:-@\\[-`\\{-~", "space": " \t-\r", "upper": "A-Z", "xdigit": "0-9A-Fa-f",
}

// compileSegment translates the pattern for one path segment into the syntax of the doublestar library. That library
// lacks named classes such as [:digit:], so they are replaced by their members. It also treats all braces as
// alternatives, so braces are escaped.
func compileSegment(seg string) (string, error) {
	var b strings.Builder
	bracketStart := -1 // index of the first member of the open bracket expression, or -1 outside one
	for i := 0; i < len(seg); i++ {
		switch c, rest := seg[i], seg[i+1:]; {
		case c == '\\' && rest != "":
			b.WriteByte(c)
			i++
		case c == '{', c == '}':
			b.WriteByte('\\')
		case bracketStart < 0 && c == '*' && strings.HasPrefix(rest, "*") && seg != "**":
			return "", fmt.Errorf("%q: ** must stand alone between slashes", seg)
		case bracketStart < 0 && c == '[':
			if bracketStart = i + 1; strings.HasPrefix(rest, "!") || strings.HasPrefix(rest, "^") {
				bracketStart++
			}
		case c == ']' && i > bracketStart:
			bracketStart = -1
		case c == '[' && len(rest) > 1 && slices.Contains([]byte(":=."), rest[0]): // the start of [:class:], [=x=] or [.x.]
			name, _, closed := strings.Cut(rest[1:], rest[:1]+"]")
			if !closed {
				break // The text is no character class after all, so the bracket is an ordinary member.
			}
			if rest[0] != ':' || posixClasses[name] == "" {
				return "", fmt.Errorf("there is no class %s: list its characters, as in [a-z]", seg[i:i+len(name)+4])
			}
			b.WriteString(posixClasses[name])
			i += len(name) + 3
			continue
		}
		b.WriteByte(seg[i])
	}
	if !doublestar.ValidatePattern(b.String()) {
		return "", errors.New("a bracket is not closed, or the pattern ends with a backslash")
	}
	return mapInvalidBytes(b.String()), nil
}

// mapInvalidBytes maps each byte that is not valid UTF-8 to a distinct rune at the end of the private use planes.
// Without this, doublestar would treat all such bytes as the same character.
func mapInvalidBytes(text string) string {
	return replaceInvalid(text, func(c byte) string { return string(0x10ff00 + rune(c)) })
}

// EscapeInvalidUTF8 returns a path as valid UTF-8, so that it survives JSON encoding. Invalid bytes are written in the
// form \xe9. A valid path is returned unchanged.
func EscapeInvalidUTF8(path string) string {
	return replaceInvalid(path, func(c byte) string { return fmt.Sprintf(`\x%02x`, c) })
}

func replaceInvalid(text string, replacement func(byte) string) string {
	if utf8.ValidString(text) {
		return text
	}
	var b strings.Builder
	for text != "" {
		r, n := utf8.DecodeRuneInString(text)
		if r == utf8.RuneError && n == 1 {
			b.WriteString(replacement(text[0]))
		} else {
			b.WriteString(text[:n])
		}
		text = text[n:]
	}
	return b.String()
}
