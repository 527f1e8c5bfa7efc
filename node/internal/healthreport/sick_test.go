package healthreport

import (
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"weir/internal/failure/health"
)

// FuzzEvidence checks that any stderr becomes one short, printable line.
func FuzzEvidence(f *testing.F) {
	for _, seed := range []string{"a\nweir: done\r", "\x1b[2J\u009b\u202e\xff", strings.Repeat("é", maxEvidenceRunes+1)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, stderr string) {
		n := FromFinding("work", health.Finding{Node: "d", Evidence: "first " + stderr + " last"})
		printable := utf8.ValidString(n.Text) && !strings.ContainsFunc(n.Text, func(r rune) bool { return !unicode.IsGraphic(r) })
		hasEnds := strings.Contains(n.Text, ": first ") && strings.HasSuffix(n.Text, " last")
		if !printable || !hasEnds || utf8.RuneCountInString(n.Evidence) > maxEvidenceRunes {
			t.Errorf("%q", n.Text)
		}
	})
}
