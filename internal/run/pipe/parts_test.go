package pipe

import "testing"

// TestSplitKeepsJSONApart checks what starts again together with jq: only commands that print the same lines each time.
func TestSplitKeepsJSONApart(t *testing.T) {
	for next, want := range map[string]int{"cut -c 1": 1, "./post": 2, "gzip": 2} {
		if parts, err := SplitIntoParts(CommandLine{Commands: []string{"jq -c .", next}}); err != nil || len(parts) != want {
			t.Errorf("jq and %s are %d parts, want %d: %v", next, len(parts), want, err)
		}
	}
}
