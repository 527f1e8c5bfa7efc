package pipe

import "testing"

// The commands in jq's part are rerun if a JSON value spans blocks, so they must print the same lines every time.
func TestOnlyKnownLineToolsShareAPartWithJQ(t *testing.T) {
	for next, want := range map[string]int{"cut -c 1": 1, "./post": 2, "gzip": 2} {
		if parts, err := SplitIntoParts(CommandLine{Commands: []string{"jq -c .", next}}); err != nil || len(parts) != want {
			t.Errorf("jq and %s are %d parts, want %d: %v", next, len(parts), want, err)
		}
	}
}
