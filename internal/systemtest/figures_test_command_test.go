package systemtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
)

// TestFigureTestCommand measures the wall time of a "weir test" process on a small pipeline.
func TestFigureTestCommand(t *testing.T) {
	tier.In(t, tier.Figures)
	log, err := filepath.Abs(filepath.Join(repoRoot, "examples", "steps", "access.log"))
	if err != nil {
		t.Fatal(err)
	}
	const pipeline = `pipeline: errors
graph: log -> fields -> failed -> out
roles:
  log:    {tap: stdin}
  fields: {parse: combined}
  failed: {jq: 'select(.status >= 500) | {time, url, status}'}
  out:    {sink: stdout}
`
	text := fmt.Sprintf("%stests: [{name: errors, input: {log: {file: %q}}, expect: {out: {count: 1}}}]\n", pipeline, log)
	path := filepath.Join(t.TempDir(), "errors.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	times := make([]time.Duration, 11)
	for i := range times {
		startedAt := time.Now()
		if out, err := exec.Command("weir", "test", path).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		times[i] = time.Since(startedAt)
	}
	slices.Sort(times)
	tier.AtMost(t, "weir test of a small pipeline, median of 11", times[len(times)/2], 300*time.Millisecond)
}
