package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	// citations name pages that are not in the repository.
	citations = regexp.MustCompile(`\b(FAULTS|STACK|SEEDS [0-9]|DESIGN(\.md)? [0-9])`)
	// dialect is names for which docs/words.md or the field has a better word, which stands behind the arrow.
	dialect = map[string]string{
		"accused": "pending", "acquit": "clear", "burial": "dead letter", "custody": "quarantine", "forgive": "relax",
		"founder": "bootstrap", "hurry": "force", "stray": "unrouted", "unvote": "removeVoter", "unless said": "default:",
		"weather": "network fault",
	}
)

// TestWords keeps out citations that nobody can follow, and names that have a better word.
func TestWords(t *testing.T) {
	for _, s := range sources(t) {
		if s.path == filepath.Join("internal", "cli", "words_test.go") {
			continue
		}
		text, err := os.ReadFile(filepath.Join(root, s.path))
		if err != nil {
			t.Fatal(err)
		}
		for i, line := range strings.Split(string(text), "\n") {
			if cited := citations.FindString(line); cited != "" {
				t.Errorf("%s:%d cites %s, which is not in the repository: say the fact itself", s.path, i+1, cited)
			}
			for word, better := range dialect {
				if strings.Contains(strings.ToLower(line), word) {
					t.Errorf("%s:%d says %s: say %s", s.path, i+1, word, better)
				}
			}
		}
	}
}
