package cli

import (
	"strings"
	"testing"

	"weir/node/api"
)

// A record may be a block of lines: --limit counts lines.
func TestPeekedLines(t *testing.T) {
	for _, tt := range []struct {
		body  string
		most  int
		lines int
		text  string
	}{
		{"a\nb\nc\n", 2, 2, "a\nb\n"},
		{"a\nb\nc\n", 5, 3, "a\nb\nc\n"},
		{"a\nb", 0, 2, "a\nb\n"},
		{"a", -1, 1, "a\n"},
		{"", 1, 1, "\n"},
	} {
		b := new(strings.Builder)
		lines, err := printPeeked(b, api.Peeked{Body: []byte(tt.body)}, false, tt.most)
		if err != nil || lines != tt.lines || b.String() != tt.text {
			t.Errorf("%q, at most %d: %d lines, %q, %v", tt.body, tt.most, lines, b, err)
		}
	}
}
