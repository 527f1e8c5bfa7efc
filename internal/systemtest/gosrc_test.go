package systemtest

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"testing"

	"weir/internal/cli/clitest"
	"weir/internal/tier"
)

// TestGosrcExampleMatchesShell compares the output of examples/gosrc with that of the same programs in a shell
// pipeline.
func TestGosrcExampleMatchesShell(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	tag := clitest.TagProcesses(t)
	src := filepath.Join(goSourceDir(t), tier.Size("net", "."))
	want, err := exec.Command("sh", "-c", gosrcShell, "sh", src).Output()
	if err != nil {
		t.Fatal(err)
	}
	path := copyGosrcExample(t)
	stats := runUpForStats(t, path, "--set", "src="+src)
	got, err := exec.Command("env", "LC_ALL=C", "sort", filepath.Join(filepath.Dir(path), "long-names.txt")).Output()
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%d bytes in %d lines, want %d bytes in %d: %+v", len(got), bytes.Count(got, []byte{'\n'}),
			len(want), bytes.Count(want, []byte{'\n'}), stats)
	}
	if lines := uint64(bytes.Count(want, []byte{'\n'})); stats.LinesOut != lines {
		t.Errorf("%d lines out, want %d", stats.LinesOut, lines)
	}
	if left := clitest.TaggedProcesses(tag); len(left) > 0 {
		t.Errorf("left running: %q", left)
	}
	t.Logf("%.1f s on %d nodes", stats.Seconds, stats.Nodes)
}
