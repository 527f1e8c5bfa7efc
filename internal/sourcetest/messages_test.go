package sourcetest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"weir/internal/tier"
)

// TestDocsMessages checks that each message explained in docs/reference/operations/troubleshooting.md occurs in the source code. The
// page writes the variable parts of a message as "..." or in capitals.
func TestDocsMessages(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate)
	tier.Slow(t)
	var code strings.Builder
	for _, s := range readModuleSources(t) {
		if !s.isTest {
			text, err := os.ReadFile(filepath.Join(repoRoot, s.path))
			if err != nil {
				t.Fatal(err)
			}
			code.Write(text)
		}
	}
	_, tables, _ := strings.Cut(strings.Join(readRepoLines(t, "docs/reference/operations/troubleshooting.md"), "\n"), "## Common messages")
	messages := regexp.MustCompile("(?m)^\\| `(.*?)`").FindAllStringSubmatch(tables, -1)
	for _, m := range messages {
		for _, part := range regexp.MustCompile(`\.\.\.|\b[A-Z]+\b( ->)?`).Split(m[1], -1) {
			if !strings.Contains(code.String(), strings.TrimSpace(part)) {
				t.Errorf("no code says %q, of %q", part, m[1])
			}
		}
	}
	if len(messages) < 20 {
		t.Errorf("only %d messages were found", len(messages))
	}
}
