package api

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestSocketOfLongNames checks that names of any length get sockets that can be opened and that differ, and that a name
// which fits is kept.
func TestSocketOfLongNames(t *testing.T) {
	dir, err := os.MkdirTemp("", "weir") // shorter than t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	t.Setenv("XDG_RUNTIME_DIR", dir)
	longestKept := maxSocketPathBytes - len(filepath.Join(Dir(), ".sock"))
	for _, length := range []int{1, longestKept, longestKept + 1, 200} {
		for _, last := range []string{"1", "2"} {
			name := strings.Repeat("n", length-1) + last
			path := SocketOf(name)
			if isKept := filepath.Base(path) == name+".sock"; isKept != (length <= longestKept) {
				t.Errorf("a name of %d bytes has the socket %s", length, path)
			}
			l, err := Listen(path) // fails if an earlier name has the same socket
			if err != nil {
				t.Fatalf("a name of %d bytes: %v", length, err)
			}
			t.Cleanup(func() { l.Close() })
		}
	}
}

func TestUnusableRuntimeDirCountsAsUnset(t *testing.T) {
	t.Setenv("XDG_RUNTIME_DIR", "")
	fallback, missing := Dir(), t.TempDir()+"/missing"
	for runtimeDir, want := range map[string]string{"/dev/null/5001": fallback, missing: missing + "/weir"} {
		t.Setenv("XDG_RUNTIME_DIR", runtimeDir)
		if got := Dir(); got != want {
			t.Errorf("with XDG_RUNTIME_DIR=%s, sockets are in %s, want %s", runtimeDir, got, want)
		}
	}
}
