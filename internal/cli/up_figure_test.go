package cli

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
)

// TestFigureUp measures the fixed cost of weir up: six nodes start, pass one line, and end.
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
		began := time.Now()
		if f := upFigures(t, path); f.LinesOut != 1 {
			t.Fatalf("%d lines came out, want 1", f.LinesOut)
		}
		took[i] = time.Since(began).Round(time.Millisecond)
	}
	slices.Sort(took)
	tier.AtMost(t, "weir up of one line, the median", took[len(took)/2], 500*time.Millisecond)
}
