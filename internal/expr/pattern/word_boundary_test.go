package pattern

import (
	"slices"
	"testing"
)

func TestWordBoundaryFollowsUnicode(t *testing.T) {
	p, _ := Compile(`\b\w+\b`)
	if got, ok := p.NewMatcher().TryFindAll([]byte("über «alles»"), 100); !ok || !slices.Equal(got, []int{0, 5, 8, 13}) {
		t.Errorf("got the matches %v, %v; want two words", got, ok)
	}
	if p, _ = Compile(`\bber`); p.Match([]byte("über")) || !p.Match([]byte("ü ber")) {
		t.Error("Match finds a boundary within a word, or none after a space")
	}
	p, _ = Compile(`(a*)*\bber`) // Only package regexp can search for this.
	if _, err := p.NewMatcher().Find(t.Context(), []byte("über")); err != ErrWordBoundary {
		t.Errorf("got %v, want %v", err, ErrWordBoundary)
	}
}
