package inputfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMissingFileHint(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink("gone", filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"link": "a link to gone, which does not exist", "*.txt": "write glob instead of file", "a": "no such file or directory"} {
		if _, err := OpenAnyEncoding(nil, filepath.Join(dir, name)); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%s: %v, want %q", name, err, want)
		}
	}
}
