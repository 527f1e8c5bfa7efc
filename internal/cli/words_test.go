package cli

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

var (
	// citations name pages that are not in the repository.
	citations = regexp.MustCompile(`\b(FAULTS|STACK|SEEDS [0-9]|DESIGN(\.md)? [0-9])`)
	// numbers, such as A17, belong to lists that are not in the repository. In quotes, in an indented list or in an escape such as
	// %A9 they are values, and no citations.
	numbers = regexp.MustCompile("(?:^|[^\"`%\\w\t])([AF][0-9]{1,2})\\b")
	// dialect is names for which docs/reference/words.md or the field has a better word, which stands behind the arrow.
	dialect = map[string]string{
		"accused": "pending", "acquit": "clear", "burial": "dead letter", "custody": "quarantine", "forgive": "relax",
		"founder": "bootstrap", "hurry": "force", "stray": "unrouted", "unvote": "removeVoter", "unless said": "default:",
		"weather": "network fault",
	}
)

// TestWords keeps out citations that nobody can follow, and names that have a better word.
func TestWords(t *testing.T) {
	tier.Slow(t)
	for _, s := range sources(t) {
		if s.path == filepath.Join("internal", "cli", "words_test.go") || filepath.Base(s.path) == "deprecated.go" {
			continue
		}
		for i, line := range linesIn(t, s.path) {
			if cited := citations.FindString(line); cited != "" {
				t.Errorf("%s:%d cites %s, which is not in the repository: say the fact itself", s.path, i+1, cited)
			}
			lower := strings.ToLower(line)
			for word, better := range dialect {
				if strings.Contains(lower, word) {
					t.Errorf("%s:%d says %s: say %s", s.path, i+1, word, better)
				}
			}
		}
	}
	t.Run("numbers", func(t *testing.T) {
		err := fs.WalkDir(os.DirFS(root), ".", func(path string, d fs.DirEntry, err error) error {
			if err != nil || path == "internal/cli/words_test.go" {
				return err
			}
			if d.IsDir() && path != "." && strings.HasPrefix(d.Name(), ".") {
				return fs.SkipDir
			}
			if slices.Contains([]string{".go", ".md", ".sh", ".txt", ".txtar", ".yaml"}, filepath.Ext(path)) {
				for i, line := range linesIn(t, path) {
					if m := numbers.FindStringSubmatch(line); m != nil {
						t.Errorf("%s:%d cites %s, which nobody can look up: say the fact itself", path, i+1, m[1])
					}
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

// linesIn reads a file of the repository.
func linesIn(t *testing.T, path string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(string(text), "\n")
}
