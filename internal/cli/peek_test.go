package cli

import (
	"strings"
	"testing"

	"weir/node/api"
)

// TestPeekLimitCountsLines checks that --limit counts lines rather than records, which may be blocks of lines.
func TestPeekLimitCountsLines(t *testing.T) {
	for _, tt := range []struct {
		body     string
		maxLines int
		lines    int
		text     string
	}{
		{"a\nb\nc\n", 2, 2, "a\nb\n"},
		{"a\nb\nc\n", 5, 3, "a\nb\nc\n"},
		{"a\nb", 0, 2, "a\nb\n"},
		{"a", -1, 1, "a\n"},
		{"", 1, 1, "\n"},
	} {
		b := new(strings.Builder)
		lines, err := printSampledRecord(b, api.Peeked{Body: []byte(tt.body)}, false, tt.maxLines)
		if err != nil || lines != tt.lines || b.String() != tt.text {
			t.Errorf("%q, at most %d: %d lines, %q, %v", tt.body, tt.maxLines, lines, b, err)
		}
	}
}
