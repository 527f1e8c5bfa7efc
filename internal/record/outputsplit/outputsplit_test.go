package outputsplit

import (
	"fmt"
	"slices"
	"testing"
)

func TestRecords(t *testing.T) {
	for text, want := range map[string]string{
		"":               `[]`,
		"\n":             `[""]`,
		"ab\ncd\n":       `["ab\ncd"]`,
		"ab\ncd\ne\n":    `["ab" "cd\ne"]`,
		"a\nbcdef\n\n\n": `["a" "bcdef" "\n"]`,
	} {
		if got := fmt.Sprintf("%q", slices.Collect(Records([]byte(text), 5))); got != want {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}
