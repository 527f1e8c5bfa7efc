package shellcmd

import (
	"slices"
	"testing"
)

func TestNamedFilesAreNotTheInput(t *testing.T) {
	for script, want := range map[string]bool{
		"grep -q stop notes.txt && exit 1; cat":    false,
		"head -n 1 a.txt; wc -l b.txt; ./mine":     false,
		"sort -k 2 words.txt | uniq -c >&2; cat":   false,
		"grep -q a notes.txt; grep -c b notes.txt": false,
		"grep -q stop notes.txt; sort":             true,
		"grep -c stop":                             true,
		"sort - words.txt":                         true,
		"sort -o sorted.txt":                       true,
		"sort /dev/stdin":                          true,
		"sort $file":                               true,
		"cat >saved.txt; sort saved.txt":           true,
		"cat >part1; sort part*":                   true,
		"./save; sort saved.txt":                   true,
		"cat | head -n 1":                          true,
	} {
		if got := slices.ContainsFunc(Commands(nil, script), Command.NeedsAllLines); got != want {
			t.Errorf("%s: needs all lines is %v, want %v", script, got, want)
		}
	}
}
