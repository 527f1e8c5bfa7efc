package read

import (
	"slices"
	"strings"
	"testing"

	"weir/internal/base/platform"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
)

// Each line is read once, whether the old or the new partition of a renamed file runs its pass first.
func TestRenamesWithinASharedGlob(t *testing.T) {
	tier.Slow(t)
	for _, backward := range []bool{false, true} {
		dir := t.TempDir()
		if platform.BirthTime(dir) == 0 {
			t.Skip("the file system has no times of birth")
		}
		ledgers := make(map[string][]byte)
		for _, step := range [][2]string{
			{"write a 1/;write b 2/", "1 2"},
			{"rename b c;append a 3/;rename a b;write a 1/4/", "1 3 4"},
			{"rename a x;rename c a;rename x c", ""},
			{"append b 5/;rename b d", "5"},
			{"rename d b", ""},
			{"rename b e;write e 6/7/8/9/", "6 7 8 9"},
			{"copy a f", "2"},
		} {
			rotateLogs(t, dir, step[0])
			tap := taptest.Must(NewGlobTap([]string{dir + "/*"}, text.Config{Shared: true})).(*filesTap)
			parts := taptest.Must(tap.Partitions(t.Context()))
			if backward {
				slices.Reverse(parts)
			}
			var lines []string
			for _, part := range parts {
				if ledger := tap.Inherit(part, ledgers); ledger != nil {
					ledgers[part] = ledger
				}
				if tap.Inherit(part, ledgers) != nil {
					t.Fatalf("after %s, a partition inherits for ever", step[0])
				}
				h := readUntilIdle(t, taptest.Must(tap.SkipHistory(ledgers[part]).Open(t.Context(), part, nil)))
				ledgers[part] = h.history
				lines = append(lines, h.bodies...)
			}
			slices.Sort(lines)
			if got := strings.Join(lines, " "); got != step[1] {
				t.Fatalf("after %s: read %q, want %q", step[0], got, step[1])
			}
		}
	}
}
