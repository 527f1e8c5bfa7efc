package glob

import (
	"regexp"
	"strings"
	"testing"
)

func TestRegexpAgreesWithMatch(t *testing.T) {
	words := strings.Fields(`* ? a.b a/* */b **/b d/** a/**/b [a-c] [!a] [^-a] [a-] [\]] [[:digit:]] [[:punct:]] \* \\ \[a] {a} é? (a|b)`)
	for _, word := range words {
		re := regexp.MustCompile(Regexp(word))
		for _, path := range strings.Fields(`a b 7 - ] * \ [a] {a} a.b axb a/b a/c/b d/e/f éé (a|b)`) {
			if got := re.MatchString(path); got != Match(word, path) {
				t.Errorf("%s, as %s, on %s: %v", word, re, path, got)
			}
		}
	}
}
