package sourcetest

import (
	"go/scanner"
	"go/token"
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
	// externalCitation matches references to documents that are not in the repository.
	externalCitation = regexp.MustCompile(`\b(FAULTS|STACK|SEEDS [0-9]|DESIGN(\.md)? [0-9])`)
	// listNumberCitation matches item numbers, such as A17, from lists that are not in the repository. It does not match
	// them in quotes, in an indented list or in an escape such as %A9, where they are values rather than citations.
	listNumberCitation = regexp.MustCompile("(?:^|[^\"`%\\w\t])([AF][0-9]{1,2})\\b")
	// bannedWords maps each word that must not appear in the source to its replacement, which comes from
	// docs/reference/glossary.md or from common usage.
	bannedWords = map[string]string{
		"accused": "pending", "acquit": "clear", "burial": "dead letter", "custody": "quarantine", "forgive": "relax",
		"founder": "bootstrap", "hurry": "force", "stray": "unrouted", "unvote": "removeVoter", "unless said": "default:",
		"weather": "network fault",
	}
	// bannedPhrases maps each phrase that must not appear in a message or a help text to its replacement.
	bannedPhrases = map[string]string{
		"are forgotten": "were deleted", "cannot go on": "cannot resume", "goes on": "continues",
		"goes with": "is valid only with", "gone for good": "permanently gone", "is mended": "is fixed", "kept by": "stored on",
		"leave one out": "remove one of them", "not go with": "cannot be combined with", "passed over": "skipped",
		"remembered answer": "stored response", "set aside": "skipped", "the orchestrator": "the leader",
	}
)

// TestNoBannedWordsOrCitations rejects citations that a reader cannot follow, and words that have a better alternative.
func TestNoBannedWordsOrCitations(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate)
	tier.Slow(t)
	for _, s := range readModuleSources(t) {
		if s.path == filepath.Join("internal", "sourcetest", "words_test.go") {
			continue
		}
		for i, line := range readRepoLines(t, s.path) {
			if cited := externalCitation.FindString(line); cited != "" {
				t.Errorf("%s:%d cites %s, which is not in the repository: say the fact itself", s.path, i+1, cited)
			}
			lower := strings.ToLower(line)
			for word, better := range bannedWords {
				if strings.Contains(lower, word) {
					t.Errorf("%s:%d says %s: say %s", s.path, i+1, word, better)
				}
			}
		}
	}
	t.Run("numbers", func(t *testing.T) {
		err := fs.WalkDir(os.DirFS(repoRoot), ".", func(path string, d fs.DirEntry, err error) error {
			if err != nil || path == "internal/sourcetest/words_test.go" {
				return err
			}
			isHidden := path != "." && strings.HasPrefix(d.Name(), ".")
			if d.IsDir() && (isHidden || path == "bench/bin") { // The benchmarks install other people's packages there.
				return fs.SkipDir
			}
			if slices.Contains([]string{".go", ".md", ".sh", ".txt", ".txtar", ".yaml"}, filepath.Ext(path)) {
				for i, line := range readRepoLines(t, path) {
					if m := listNumberCitation.FindStringSubmatch(line); m != nil {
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

// TestNoBannedPhrasesInMessages checks the string literals of all files other than tests.
func TestNoBannedPhrasesInMessages(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate)
	tier.Slow(t)
	for _, s := range readModuleSources(t) {
		if strings.HasSuffix(s.path, "_test.go") {
			continue
		}
		source := []byte(strings.Join(readRepoLines(t, s.path), "\n"))
		file := token.NewFileSet().AddFile(s.path, -1, len(source))
		var tokens scanner.Scanner
		tokens.Init(file, source, nil, 0)
		for pos, kind, text := tokens.Scan(); kind != token.EOF; pos, kind, text = tokens.Scan() {
			if kind != token.STRING {
				continue
			}
			for phrase, better := range bannedPhrases {
				if strings.Contains(text, phrase) {
					t.Errorf("%s has %q: write %q", file.Position(pos), phrase, better)
				}
			}
		}
	}
}

// readRepoLines returns the lines of a file, given its path from the repository's root.
func readRepoLines(t *testing.T, path string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repoRoot, path))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(string(text), "\n")
}
