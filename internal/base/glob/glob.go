// Package glob finds files by the patterns of a shell:
//
//   - ?  [a-z]  [!_]  [^_]  [[:digit:]]   within one name
//     **                                     any number of directories, also none
//     {a,b}  {01..12}                        one word for each alternative
//     \*                                     the character itself
//
// A name that begins with a dot matches only a pattern that does, and ** follows no symbolic links. Patterns and names are bytes, and
// need not be UTF-8. The package never writes, and has no goroutines.
package glob

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/bmatcuk/doublestar/v4"
)

var quoter = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// Quote returns a pattern that matches only this path. Braces that do not expand stay as they are, since patterns name partitions.
func Quote(path string) string {
	quoted := quoter.Replace(path)
	if _, _, choices := firstBraces(quoted); choices != nil || strings.Count(path, "{") != strings.Count(path, "}") {
		return strings.ReplaceAll(quoted, "{", `\{`)
	}
	return quoted
}

// Validate returns what is wrong with a pattern, on any machine.
func Validate(pattern string) error {
	if pattern == "" {
		return errors.New("the pattern is empty")
	}
	words, err := ExpandBraces(pattern)
	for _, word := range words {
		for seg := range strings.SplitSeq(word, "/") {
			if _, err := compile(seg); err != nil {
				return err
			}
		}
	}
	return err
}

// LiteralPrefix returns the text of a word before its first wildcard, and whether that is all of it. A word is one of Words.
func LiteralPrefix(word string) (text string, all bool) {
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

// Match reports whether a word matches a path, hidden or not. It looks at no file.
func Match(word, path string) bool {
	segs := strings.Split(word, "/")
	for i, seg := range segs {
		var err error
		if segs[i], err = compile(seg); err != nil {
			return false
		}
	}
	return doublestar.MatchUnvalidated(strings.Join(segs, "/"), runes(path))
}

// classes are the character classes of the POSIX locale.
var classes = map[string]string{
	"alnum": "0-9A-Za-z", "alpha": "A-Za-z", "blank": " \t", "cntrl": "\x01-\x1f\x7f", "digit": "0-9", "graph": `\!-~`, "lower": "a-z",
	"print": " -~", "punct": "\\!-.:-@\\[-`\\{-~", "space": " \t-\r", "upper": "A-Z", "xdigit": "0-9A-Fa-f",
}

// compile returns the pattern of one name as doublestar needs it. That knows no classes, and takes all braces for alternatives.
func compile(seg string) (string, error) {
	var b strings.Builder
	first := -1 // the index of the first member of the open bracket; -1: none is open
	for i := 0; i < len(seg); i++ {
		switch c, rest := seg[i], seg[i+1:]; {
		case c == '\\' && rest != "":
			b.WriteByte(c)
			i++
		case c == '{', c == '}':
			b.WriteByte('\\')
		case first < 0 && c == '*' && strings.HasPrefix(rest, "*") && seg != "**":
			return "", fmt.Errorf("%q: ** stands alone between slashes", seg)
		case first < 0 && c == '[':
			if first = i + 1; strings.HasPrefix(rest, "!") || strings.HasPrefix(rest, "^") {
				first++
			}
		case c == ']' && i > first:
			first = -1
		case c == '[' && len(rest) > 1 && slices.Contains([]byte(":=."), rest[0]):
			name, _, closed := strings.Cut(rest[1:], rest[:1]+"]")
			if !closed {
				break
			}
			if rest[0] != ':' || classes[name] == "" {
				return "", fmt.Errorf("there is no class %s: list its characters, as in [a-z]", seg[i:i+len(name)+4])
			}
			b.WriteString(classes[name])
			i += len(name) + 3
			continue
		}
		b.WriteByte(seg[i])
	}
	if !doublestar.ValidatePattern(b.String()) {
		return "", errors.New("a bracket is not closed, or a backslash is last")
	}
	return runes(b.String()), nil
}

// runes gives each byte that is no UTF-8 a character of its own, from the end of the private use planes. To doublestar all such bytes
// are the same character.
func runes(text string) string {
	return replaceInvalid(text, func(c byte) string { return string(0x10ff00 + rune(c)) })
}

// EscapeInvalidUTF8 returns a path as valid UTF-8, which JSON keeps: other bytes are written as \xe9. A valid path stays as it is.
func EscapeInvalidUTF8(path string) string {
	return replaceInvalid(path, func(c byte) string { return fmt.Sprintf(`\x%02x`, c) })
}

func replaceInvalid(text string, by func(byte) string) string {
	if utf8.ValidString(text) {
		return text
	}
	var b strings.Builder
	for text != "" {
		r, n := utf8.DecodeRuneInString(text)
		if r == utf8.RuneError && n == 1 {
			b.WriteString(by(text[0]))
		} else {
			b.WriteString(text[:n])
		}
		text = text[n:]
	}
	return b.String()
}
