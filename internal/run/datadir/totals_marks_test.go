package datadir

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"weir/consensus/state"
	"weir/internal/assemble"
	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/internal/plan"
)

func TestEmittingTotals(t *testing.T) {
	f, err := pipefile.Parse("p.yaml", []byte(`pipeline: p
graph: in -> sort -> out
roles:
  in:   {tap: {file: in}}
  sort: {sh: sort, mode: whole}
  out:  {sink: {file: out}}
`), nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	reading, read := state.Claim{Role: "in", Next: 3}, state.Claim{Role: "in", Done: true}
	waiting, begun := state.Claim{Role: "sort"}, state.Claim{Role: "sort", Position: []byte{1}}
	for _, c := range []struct {
		name   string
		marks  []string // by node
		claims []state.Claim
		want   bool
	}{
		{"the checkpoints lag behind the mark", []string{connector.TotalsEmitting}, []state.Claim{reading, waiting}, true},
		{"the input is read, but not closed", []string{connector.TotalsCollecting}, []state.Claim{read, waiting}, false},
		{"one of two nodes", []string{connector.TotalsCollecting, connector.TotalsEmitting}, nil, true},
		{"an earlier release was reading", nil, []state.Claim{reading, waiting}, false},
		{"an earlier release has no claim of the tap", nil, []state.Claim{waiting}, false},
		{"an earlier release was computing", nil, []state.Claim{read, waiting}, true},
		{"an earlier release has sent its first total", nil, []state.Claim{reading, begun}, true},
	} {
		stored := assemble.StoredProgress{Pipeline: "p", Claims: c.claims}
		for _, mark := range c.marks {
			dir := t.TempDir()
			path := connector.TotalsMarkPath(dir, "p", "sort")
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(mark), 0o600); err != nil {
				t.Fatal(err)
			}
			stored.NodeDirs = append(stored.NodeDirs, dir)
		}
		got := (&Dir{plan: plan.New(f, plan.RunMode{})}).emittingTotals(stored)
		if slices.Equal(got, []string{"sort"}) != c.want || len(got) > 1 {
			t.Errorf("%s: got %q, want emitting: %t", c.name, got, c.want)
		}
	}
}
