package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestWritingToExistingFile(t *testing.T) {
	for name, c := range map[string]struct {
		write func(string, []byte) error
		want  string
	}{
		"Write":   {Write, "new"},
		"Replace": {func(path string, data []byte) error { return Replace(path, data, true) }, "new"},
		"Create":  {CreateIfAbsent, "first"},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, "file")
		if err := errors.Join(c.write(path, []byte("first")), c.write(path, []byte("new"))); err != nil {
			t.Fatal(name, err)
		}
		if got, err := os.ReadFile(path); string(got) != c.want {
			t.Errorf("%s left %q, want %q: %v", name, got, c.want, err)
		}
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s left no private file: %v", name, err)
		}
		if files, err := os.ReadDir(dir); len(files) != 1 {
			t.Errorf("%s left the files %v: %v", name, files, err)
		}
	}
}
