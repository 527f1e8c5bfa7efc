package rerun

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

func TestClusterAnnouncesStaleResponses(t *testing.T) {
	text := applyEdits(t, copyPipeline, "jq: 'select(.ok)'", "http: 'http://127.0.0.1:1/a', remember: true")
	old := fingerprintOf(t, "p.yaml", text, plan.RunMode{})
	for edit, isAnnounced := range map[string]bool{"/b'": true, "/a', body: .text": true, "/a', accept: .ok": false, "/a', rate: 5/s": false} {
		v := Decide(Facts{Old: old, Progress: finished.progress(old), New: fingerprintOf(t, "p.yaml", applyEdits(t, text, "/a'", edit), plan.RunMode{})})
		if strings.Contains(strings.Join(noteTexts(v.Notes), "\n"), "no longer apply") != isAnnounced {
			t.Errorf("the edit %s gives the notes %q", edit, v.Notes)
		}
	}
}

func TestUntrackedFilesWarning(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"main.py", "helper.py"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("pass"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for role, want := range map[string]string{
		"exec: [python3, main.py]":                                      "",
		"exec: [python3, main.py], remember: true":                      "of any file that its script reads:",
		"exec: [python3, -m, main], remember: true, files: [helper.py]": "of main.py:",
		"exec: [python3, -m, main], remember: true, files: ['*.py']":    "",
	} {
		f, err := pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(applyEdits(t, copyPipeline, "jq: 'select(.ok)'", role)), nil, plan.Resolve)
		if err != nil {
			t.Fatal(err)
		}
		if got := UntrackedFilesWarning(plan.New(f, plan.RunMode{}), "pick"); (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", role, got, want)
		}
	}
}
