package cli

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"testing"

	"weir/internal/tier"
)

// TestGosrc runs examples/gosrc against the same programs in a shell pipeline.
func TestGosrc(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	m := mark(t)
	src := filepath.Join(goSources(t), tier.Size("net", "."))
	want, err := exec.Command("sh", "-c", gosrcShell, "sh", src).Output()
	if err != nil {
		t.Fatal(err)
	}
	path := gosrc(t)
	f := upFigures(t, path, "--set", "src="+src)
	got, err := exec.Command("env", "LC_ALL=C", "sort", filepath.Join(filepath.Dir(path), "long-names.txt")).Output()
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%d bytes in %d lines, want %d bytes in %d: %+v", len(got), bytes.Count(got, []byte{'\n'}),
			len(want), bytes.Count(want, []byte{'\n'}), f)
	}
	if lines := uint64(bytes.Count(want, []byte{'\n'})); f.LinesOut != lines {
		t.Errorf("%d lines out, want %d", f.LinesOut, lines)
	}
	if left := marked(m); len(left) > 0 {
		t.Errorf("left running: %q", left)
	}
	t.Logf("%.1f s on %d nodes", f.Seconds, f.Nodes)
}
