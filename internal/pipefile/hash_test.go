package pipefile_test

import (
	"os"
	"strings"
	"testing"

	"weir/internal/specfile"
)

// If the hash of a role changed, it could not continue a run that an earlier release started. The expected hashes are
// those of release 0.3.0.
func TestProgramHashesMatchEarlierRelease(t *testing.T) {
	t.Setenv("X", "plain")
	text, err := os.ReadFile("testdata/hashes.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		want, role, _ := strings.Cut(strings.TrimSpace(line), " ")
		rest := "graph: a -> r -> z, roles: {a: {tap: stdin}, z: {sink: stdout}"
		if strings.HasPrefix(role, "tap:") {
			rest = "graph: r -> z, roles: {z: {sink: stdout}"
		} else if strings.HasPrefix(role, "sink:") {
			rest = "graph: a -> r, roles: {a: {tap: jobs}"
		}
		f, err := specfile.Parse("f.yaml", []byte("{pipeline: p, "+rest+", r: {"+role+"}}}"), nil)
		if err != nil {
			t.Errorf("%s: %v", role, err)
		} else if got := fileOf(f).ProgramHash("r"); got != want {
			t.Errorf("want %s, got %s %s", want, got, role)
		}
	}
}
