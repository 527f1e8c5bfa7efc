package systemtest

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
)

// TestFigureUp measures the fixed overhead of "weir up": six nodes start, pass one line, and exit.
func TestFigureUp(t *testing.T) {
	tier.In(t, tier.Figures)
	const pipeline = `
pipeline: one
graph: in -> work -> out
roles:
  in:   {tap: {generate: {records: 1}}}
  work: {exec: [cat]}
  out:  {sink: discard}
`
	path := filepath.Join(t.TempDir(), "one.yaml")
	if err := os.WriteFile(path, []byte(pipeline), 0o600); err != nil {
		t.Fatal(err)
	}
	took := make([]time.Duration, 5)
	for i := range took {
		startedAt := time.Now()
		if stats := runUpForStats(t, path); stats.LinesOut != 1 {
			t.Fatalf("%d lines came out, want 1", stats.LinesOut)
		}
		took[i] = time.Since(startedAt).Round(time.Millisecond)
	}
	slices.Sort(took)
	tier.AtMost(t, "weir up of one line, the median", took[len(took)/2], 500*time.Millisecond)
}
