package ship

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// The files that a program creates or changes outlast their working copy, also if its process dies.
func TestWrittenFilesAreKept(t *testing.T) {
	for _, hasCrashed := range []bool{false, true} {
		c := newTestCluster(t)
		b, s := fileTree{"script": "shipped", "notes": "old"}.pack(t), c.add("a", Config{BuiltFiles: func(string) []string { return []string{"built"} }})
		s.Offer(b)
		lease, err := s.acquireBundle(t.Context(), b.Hash, true)
		must(t, err)
		write := func(name, text string) {
			path := filepath.Join(lease.workDir, name)
			must(t, os.MkdirAll(filepath.Dir(path), 0o700))
			must(t, os.WriteFile(path, []byte(text), 0o600))
			must(t, os.Chtimes(path, time.Time{}, time.Now().Add(time.Second))) // A file system's clock may not have ticked yet.
		}
		write("__pycache__/m.pyc", "bytecode")
		write("built/m.so", "a library")
		if got := s.FindWritten(lease.workDir); got != (Written{}) {
			t.Errorf("with only bytecode and built files, found %+v, want nothing", got)
		}
		write("notes", "new")
		write("results/1", "result")
		got := s.FindWritten(lease.workDir)
		if got.Files != 2 || got.First != "notes" {
			t.Fatalf("found %+v, want 2 files, of which notes is the first", got)
		}
		if hasCrashed {
			unlockFile(lease.lockFile)
			s.RemoveAbandoned(t.Context())
		} else {
			lease.release()
		}
		for name, want := range map[string]string{"notes": "new", "results/1": "result", "script": ""} {
			if text, _ := os.ReadFile(filepath.Join(got.KeptDir, name)); string(text) != want {
				t.Errorf("crashed %v: the kept file %s has %q, want %q", hasCrashed, name, text, want)
			}
		}
		fileTree{}.check(t, cacheDir(s.cfg.Dir).workPath(""))
	}
}
