package dead

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestMissedKeepsTheNewestOnce(t *testing.T) {
	for name, c := range map[string]struct{ stored, inputBytes, want int }{
		"few":   {3, 1, 3},
		"many":  {maxMissedReplacements + 5, 1, maxMissedReplacements},
		"large": {3, maxMissedBytes/3 + 1, 2},
	} {
		s, err := Open(filepath.Join(t.TempDir(), "dead.db"), true)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		var all []Replacement
		for i := range c.stored {
			all = append(all, Replacement{Input: strings.Repeat("x", c.inputBytes), UntilMS: int64(i + 1)})
		}
		for _, batch := range [][]Replacement{all, all[:1]} { // Another node still has the oldest.
			if err := s.RecordAllMissed(batch); err != nil {
				t.Fatal(err)
			}
		}
		got, err := s.Missed()
		if err != nil || len(got) != c.want {
			t.Fatalf("%s: got %d replacements and %v, want %d", name, len(got), err, c.want)
		}
		if oldest, want := got[0].UntilMS, int64(c.stored-c.want+1); oldest != want {
			t.Errorf("%s: the oldest is from %d, want %d", name, oldest, want)
		}
	}
}
