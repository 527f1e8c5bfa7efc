package topology_test

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the answers in testdata")

// runGoldenCases runs the test cases in testdata/NAME. A case consists of an input, a line "----" and the expected
// output. Lines "====" separate the cases.
func runGoldenCases(t *testing.T, name string, compute func(input string) string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for c := range strings.SplitSeq(string(text), "====\n") {
		input, want, _ := strings.Cut(c, "----\n")
		got := strings.TrimSuffix(compute(input), "\n") + "\n"
		out = append(out, input+"----\n"+got)
		if got != want && !*update {
			t.Errorf("%s: of\n%sgot\n%swant\n%s", path, input, got, want)
		}
	}
	if *update {
		if err := os.WriteFile(path, []byte(strings.Join(out, "====\n")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
