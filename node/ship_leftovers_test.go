package node

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/node/api"
)

func TestWrittenFilesAreReportedOnceBeforeRemoval(t *testing.T) {
	for name, wantWarnings := range map[string]int{"results/1": 1, "script": 1, "__pycache__/m.pyc": 0} {
		var log strings.Builder
		dir := t.TempDir()
		write := func(name, text string) {
			path := filepath.Join(dir, name)
			_ = os.MkdirAll(filepath.Dir(path), 0o700) // WriteFile reports a failure.
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		expectWarnings := func() {
			if got := log.String(); strings.Count(got, "\n") != wantWarnings || strings.Count(got, "files=1 first="+name) != wantWarnings {
				t.Errorf("%s: the log is %q", name, got)
			}
		}
		write("script", "shipped")
		sh := &shipManager{Node: &Node{log: slog.New(slog.NewTextHandler(&log, nil))}}
		release := sh.watchWorkDir("p", dir, expectWarnings)
		write(name, "new")
		if name == "script" {
			_, _ = sh.handleLeftovers(t.Context(), api.Place{Pipeline: "p"})
			expectWarnings()
		}
		release()
	}
}
