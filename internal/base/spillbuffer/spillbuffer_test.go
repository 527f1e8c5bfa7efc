package spillbuffer

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFile(t *testing.T) {
	f := File{Dir: filepath.Join(t.TempDir(), "later")}
	if n, err := io.WriteString(&f, "lost"); err == nil || n != 0 {
		t.Fatalf("a write without a directory took %d bytes: %v", n, err)
	}
	if err := os.Mkdir(f.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, pieces := range [][]string{nil, {"one", "two"}, {"x"}} {
		for _, piece := range pieces {
			if _, err := io.WriteString(&f, piece); err != nil {
				t.Fatal(err)
			}
		}
		if names, err := os.ReadDir(f.Dir); err != nil || len(names) > 0 {
			t.Errorf("the directory has %v: %v", names, err)
		}
		want := strings.Join(pieces, "")
		if got, err := io.ReadAll(f.Reader()); err != nil || string(got) != want {
			t.Errorf("read %q, want %q: %v", got, want, err)
		}
		var got strings.Builder
		if err := f.Drain(&got); err != nil || got.String() != want || f.Size() != 0 {
			t.Errorf("drained %q and left %d bytes, want %q: %v", &got, f.Size(), want, err)
		}
	}
}
