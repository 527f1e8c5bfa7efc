package read

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// readFileRecords returns the next n records, each as "dir/name:body", and the position after the last one.
func readFileRecords(t *testing.T, r stream.Reader, n int) (got []string, at stream.Position) {
	t.Helper()
	for range n {
		o, m, err := r.Next(t.Context())
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if !o.IsFile() || filepath.Base(o.Header[text.HeaderPath]) != o.Header[headerName] {
			t.Errorf("%q has the headers %v", o.Body, o.Header)
		}
		got, at = append(got, fmt.Sprintf("%s/%s:%s", o.Header[headerDir], o.Header[headerName], o.Body)), append(at[:0], m...)
	}
	return got, at
}

// Files are read byte for byte, the reader can resume after each of them, and it detects changes before its position.
func TestWholeFileRecords(t *testing.T) {
	dir := t.TempDir()
	taptest.WriteFile(t, dir, "a.png", "\xff\xfe\n\n")
	taptest.WriteFile(t, dir, "b.png", "")
	taptest.WriteFile(t, dir, "c.gz", "no newline")
	if err := os.Mkdir(filepath.Join(dir, "sub"), 0o700); err != nil {
		t.Fatal(err)
	}
	taptest.WriteFile(t, filepath.Join(dir, "sub"), "d.png", "d\n")
	want := []string{"./a.png:\xff\xfe\n\n", "./b.png:", "./c.gz:no newline", "sub/d.png:d\n"}
	tap, err := NewGlobTap([]string{dir + "/**"}, text.Config{Files: true})
	if err != nil {
		t.Fatal(err)
	}
	open := func(at stream.Position) (stream.Reader, error) { return tap.Open(t.Context(), dir+"/**", at) }
	for n := range len(want) + 1 {
		r, err := open(nil)
		if err != nil {
			t.Fatal(err)
		}
		got, at := readFileRecords(t, r, n)
		if r, err = open(at); err != nil {
			t.Fatal(n, err)
		}
		rest, _ := readFileRecords(t, r, len(want))
		if got = append(got, rest...); strings.Join(got, "|") != strings.Join(want, "|") {
			t.Errorf("after %d: %q, want %q", n, got, want)
		}
	}

	r, _ := open(nil)
	_, first := readFileRecords(t, r, 1)
	r, _ = open(nil)
	_, second := readFileRecords(t, r, 2)
	time.Sleep(10 * time.Millisecond) // a tick of the file system's clock
	taptest.WriteFile(t, dir, "c.gz", "another")
	if _, err := open(first); !errors.Is(err, stream.ErrReset) {
		t.Errorf("behind the first file, with another one that has changed: %v, want a reset", err)
	}
	if _, err := open(second); err != nil {
		t.Errorf("before a file that has changed: %v", err)
	}
	time.Sleep(10 * time.Millisecond)
	taptest.WriteFile(t, dir, "a.png", "another")
	if _, err := open(second); !errors.Is(err, stream.ErrReset) {
		t.Errorf("behind a file that has changed: %v, want a reset", err)
	}
}

// Together, the partitions of a shared glob yield each file exactly once.
func TestWholeFileRecordsOfSharedGlob(t *testing.T) {
	dir := t.TempDir()
	for i := range 20 {
		taptest.WriteFile(t, dir, fmt.Sprint(i), "x")
	}
	tap, err := NewGlobTap([]string{dir + "/*"}, text.Config{Files: true, Shared: true})
	if err != nil {
		t.Fatal(err)
	}
	partitions, err := tap.Partitions(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	seen := make(map[string]bool)
	for _, p := range partitions {
		r, err := tap.Open(t.Context(), p, nil)
		if err != nil {
			t.Fatal(err)
		}
		got, _ := readFileRecords(t, r, 20)
		for _, file := range got {
			if seen[file] {
				t.Errorf("%s comes twice", file)
			}
			seen[file] = true
		}
	}
	if len(seen) != 20 {
		t.Errorf("%d files, want 20", len(seen))
	}
}

func TestWholeFileRejectsLargeAndIrregularFiles(t *testing.T) {
	dir := t.TempDir()
	large := taptest.WriteFile(t, dir, "large", "12345")
	for path, want := range map[string]string{
		large:       large + " has 5 bytes, but the limit for a record is 4: raise record-max, to 64MiB at most",
		"/dev/null": "/dev/null is not a regular file: records: file needs one",
	} {
		tap, err := NewFileTap(path, text.Config{Files: true, RecordMax: 4})
		if err != nil {
			t.Fatal(err)
		}
		r, err := tap.Open(t.Context(), path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err = r.Next(t.Context()); err == nil || err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
		if path == large && stream.ExitCode(err) != 65 {
			t.Errorf("exit code %d, want 65", stream.ExitCode(err))
		}
	}
}

func TestRelativeDir(t *testing.T) {
	for _, tc := range []struct{ patterns, path, want string }{
		{"", "/in/a", "."},
		{"/in/*.png", "/in/a.png", "."},
		{"/in/a.png", "/in/a.png", "."},
		{"/in/**/*.png", "/in/x/y/a.png", "x/y"},
		{"/in/x*/a.png", "/in/xy/a.png", "xy"},
		{`/in\[1]/**`, "/in[1]/x/a", "x"},
		{"/in/** /in/x/*", "/in/x/a", "."},
		{"/in/{x,xy}/*", "/in/xy/a", "xy"},
	} {
		tap := &filesTap{Lister: new(filelist.Lister)}
		for pattern := range strings.FieldsSeq(tc.patterns) {
			tap.BaseDirs = append(tap.BaseDirs, filelist.PatternBaseDir(pattern))
		}
		if got := tap.relativeDir(tc.path); got != tc.want {
			t.Errorf("%s of %s is in %q, want %q", tc.path, tc.patterns, got, tc.want)
		}
	}
}
