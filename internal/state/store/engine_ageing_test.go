package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"weir/internal/tier"
)

// Each short run changes the first and the last key, so its flush overlaps the entire state.
func TestShortRunsDoNotRewriteTheState(t *testing.T) {
	tier.Slow(t)
	const keys, warmUpRuns, runs = 20_000, 6, 20
	dir, tableBytes := t.TempDir(), make(map[string]int64)
	run := func(keyStep int) (written int64) {
		l, err := Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		var b Batch
		for i := 0; i <= keys; i += keyStep {
			b.Set(fmt.Appendf(nil, "%08d", i), make([]byte, 100))
		}
		if err := errors.Join(l.Commit(t.Context(), &b), l.Close()); err != nil {
			t.Fatal(err)
		}
		tables, _ := filepath.Glob(filepath.Join(dir, "*.sst"))
		for _, table := range tables {
			if info, err := os.Stat(table); err == nil {
				written += info.Size() - tableBytes[table]
				tableBytes[table] = info.Size()
			}
		}
		return written
	}
	run(1)
	for range warmUpRuns {
		run(keys)
	}
	var written int64
	for range runs {
		written += run(keys)
	}
	if written == 0 || written/runs > baseLevelBytes {
		t.Errorf("a run writes %d bytes of tables, want 1 to %d", written/runs, baseLevelBytes)
	}
}
