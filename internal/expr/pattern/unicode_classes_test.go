package pattern

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestClassesFollowUnicode(t *testing.T) {
	for _, c := range []struct{ pattern, text, want string }{
		{`\w+`, "Müller!", "Müller"},
		{`\W`, "Müller!", "!"},
		{`[\W_]+`, "é_!é", "_!"},
		{`[^\W\d]+`, "٣Zoë7", "Zoë"},
		{`[\w-.]+`, "a-é.b c", "a-é.b"},
		{`\d+`, "x٣4", "٣4"},
		{`\s+`, "a\u00a0 b", "\u00a0 "},
		{`\S+`, "é\u3000b", "é"},
		{`[[:upper:]][[:^upper:]]+`, "aÉtéX", "Été"},
		{`[][:alpha:]]+`, "1]ß", "]ß"},
		{`[[:punct:]]+`, "a«$b", "«$"},
		{`[:alpha:]+`, "éha:", "ha:"},
		{`\\w|\Q\d\E`, `é\d`, `\d`},
		{`(?i)[^\W]+`, "!ÄÖ", "ÄÖ"},
	} {
		p, err := Compile(c.pattern)
		if err != nil {
			t.Fatalf("%s: %v", c.pattern, err)
		}
		if got := p.FindString(c.text); got != c.want {
			t.Errorf("%s in %q: got %q, want %q", c.pattern, c.text, got, c.want)
		}
	}
	if _, err := Compile(strings.Repeat(`[\W]`, 1000)); !errors.Is(err, ErrLarge) {
		t.Errorf("1,000 negated classes: got %v, want ErrLarge", err)
	}
}

// Expanding the classes changes neither which patterns are valid, nor what they match in ASCII.
func FuzzUnicodeClassesKeepASCII(f *testing.F) {
	for _, seed := range []string{`[\w-.]+\s\D`, `[^]\S]`, `[a-\d]`, `\Q[\w`, `[[:^alpha:]-z]`, `[[:blank:]-a]`, `[[:w:]]`, `[[:punct:]-a]\`, `\p{^L}[[\d]`} {
		f.Add(seed, "a-b. c[w]\t9")
	}
	f.Fuzz(func(t *testing.T, text, input string) {
		expanded, err := WithUnicodeClasses(text)
		if err != nil || len(text) > 100 || strings.ContainsFunc(input, func(r rune) bool { return r >= utf8.RuneSelf || r == '\v' }) {
			t.Skip("only short patterns over ASCII must agree, and only the Unicode \\s matches a vertical tab")
		}
		before, beforeErr := regexp.Compile(text)
		after, afterErr := regexp.Compile(expanded)
		if (beforeErr == nil) != (afterErr == nil) {
			t.Fatalf("%s: got the error %v, want %v", text, afterErr, beforeErr)
		}
		if beforeErr == nil && !slices.Equal(before.FindStringSubmatchIndex(input), after.FindStringSubmatchIndex(input)) {
			t.Errorf("%s in %q: got %v, want %v", text, input, after.FindStringSubmatchIndex(input), before.FindStringSubmatchIndex(input))
		}
	})
}
