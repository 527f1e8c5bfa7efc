package read

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"pgregory.net/rapid"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// writeTree creates a random directory tree. It includes files without a final newline, empty files, hidden files, and
// a directory that is named like a file.
func writeTree(t *rapid.T) string {
	dir, err := os.MkdirTemp("", "tree")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	names := rapid.SliceOfNDistinct(rapid.StringMatching(`(a|b/|b/c/|d\.go/|\.h/)[a-c.]{0,2}[a-zA-Z](\.go|\.txt)?`), 1, 8, rapid.ID).Draw(t, "names")
	rng := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
	for _, name := range append(names, "last") {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			continue // A file already has the name of the directory.
		}
		var text bytes.Buffer
		for range rng.IntN(200) {
			text.WriteString(strings.Repeat("x", rng.IntN(60)))
			text.WriteByte('\n')
		}
		if rng.IntN(2) == 0 {
			text.WriteString("no newline")
		}
		_ = os.WriteFile(path, text.Bytes(), 0o644) // This fails if a directory has the name.
	}
	return dir
}

// catScript expands a pattern as bash does, sorts the paths bytewise, and prints the files, each with a final newline.
const catScript = `shopt -s globstar nullglob; export LC_ALL=C; for f in $1; do test -d "$f" || printf '%s\n' "$f"; done | sort -u | while read -r f; do sed '$a\' "$f"; done`

func TestGlobMatchesShellCat(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	tier.Need(t, "bash")
	rapid.Check(t, func(t *rapid.T) {
		dir := writeTree(t)
		pattern := dir + "/" + rapid.SampledFrom([]string{"*", "**", "**/*.go", "*/*", "**/b/**/*.go", "b/**", "**/c/*", "[ab]*", "?/*", ".h/*", "**/.h/**", "d.go/*.txt", "**/*/*", "**/**/*.txt"}).Draw(t, "pattern")
		cat := exec.Command("bash", "-c", catScript, "bash", pattern)
		want, err := cat.Output()
		if err != nil {
			t.Fatal(err)
		}
		tp, err := NewGlobTap([]string{pattern}, text.Config{Block: rapid.Bool().Draw(t, "block")})
		if err != nil {
			t.Fatal(err)
		}
		r, err := tp.Open(context.Background(), pattern, nil)
		if err != nil {
			if len(want) > 0 || !strings.Contains(err.Error(), "matches no file") {
				t.Fatal(err)
			}
			return
		}
		defer r.Close()
		bodies, _, err := taptest.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		if got := taptest.JoinLines(bodies); !bytes.Equal(got, taptest.WithNewline(want)) {
			t.Fatalf("%s: got %d bytes, cat has %d", pattern, len(got), len(want))
		}
	})
}

func TestFileErrors(t *testing.T) {
	dir := t.TempDir()
	taptest.WriteFile(t, dir, "x.go/inner", "")
	short := taptest.WriteFile(t, dir, "short", "a\n")
	taptest.WriteFile(t, dir, "long", "first\n"+strings.Repeat("x", 1_400_000)+"\nlast\n")
	if err := os.Symlink("nowhere", dir+"/dangling"); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name string
		tap  func(text.Config) (stream.Tap, error)
		at   stream.Position
		err  string // DIR stands for dir
	}{
		{"no path", fileTapFactory(""), nil, "tap file: the path is empty"},
		{"no file", fileTapFactory(dir + "/no"), nil, "read the input: open DIR/no: no such file or directory"},
		{"directory", fileTapFactory(dir + "/x.go"), nil, "read the input: DIR/x.go is a directory"},
		{"shorter than the mark", fileTapFactory(short), positionAt(9), "DIR/short has 2 bytes, but 9 were read before: it was replaced"},
		{"another text before the mark", fileTapFactory(short), positionAt(2), "DIR/short was replaced after 2 bytes of it were read"},
		{"no file at the mark", fileTapFactory(dir + "/no"), positionAt(2), "DIR/no is gone, and 2 bytes of it were read before"},
		{"foreign mark", fileTapFactory(short), stream.Position("x"), "open tap DIR/short: checkpoint 78: written by a different tap or version"},
		{"mark of other cuts", fileTapFactory(short), (&filepos.Position{RuleHash: 1, Offset: 2}).Append(nil), "open tap DIR/short: the input is split into records differently than before"},
		{"damaged mark", fileTapFactory(short), stream.Position{3, 16: 0, 17: 0x80}, "open tap DIR/short: checkpoint 030000000000000000000000000000000080: truncated or damaged"},
		{"long line", fileTapFactory(dir + "/long"), nil, "DIR/long: the line at byte 6 is longer than 1048576 bytes: raise record-max"},
		{"no pattern", globTapFactory(), nil, "tap glob: there is no pattern"},
		{"empty pattern", globTapFactory(dir, ""), nil, `tap glob "": the pattern is empty`},
		{"open bracket", globTapFactory(dir + "/["), nil, `tap glob "DIR/[": a bracket is not closed, or the pattern ends with a backslash`},
		{"stars in a name", globTapFactory(dir + "/a**"), nil, `tap glob "DIR/a**": "a**": ** must stand alone between slashes`},
		{"no match", globTapFactory(dir+"/s*", dir+"/*.txt"), nil, `glob "DIR/*.txt" matches no file`},
		{"only a directory", globTapFactory(dir + "/*.go"), nil, `glob "DIR/*.go" matches no file`},
		{"below a file", globTapFactory(dir + "/short/*"), nil, `glob "DIR/short/*" matches no file`},
	} {
		for _, cfg := range []text.Config{{}, {Block: true}} {
			t.Run(fmt.Sprintf("%s/block=%v", tc.name, cfg.Block), func(t *testing.T) {
				tp, err := tc.tap(cfg)
				if err == nil {
					var r stream.Reader
					at := tc.at
					if p, err := filepos.Decode(at); err == nil && p.RuleHash != 1 {
						p.RuleHash = text.NewFramingRule(cfg, text.FrameGrowingBlocks).Hash()
						at = p.Append(nil)
					}
					if r, err = taptest.Open(t, tp, at); err == nil {
						_, _, err = taptest.ReadAll(r)
					}
				}
				if want := strings.ReplaceAll(tc.err, "DIR", dir); taptest.ErrorMessage(err) != want {
					t.Errorf("error %q, want %q", taptest.ErrorMessage(err), want)
				}
			})
		}
	}
}

func fileTapFactory(path string) func(text.Config) (stream.Tap, error) {
	return func(c text.Config) (stream.Tap, error) { return NewFileTap(path, c) }
}

func globTapFactory(patterns ...string) func(text.Config) (stream.Tap, error) {
	return func(c text.Config) (stream.Tap, error) { return NewGlobTap(patterns, c) }
}

func TestLongLineFitsRaisedLimit(t *testing.T) {
	long := strings.Repeat("x", 1_400_000)
	path := taptest.WriteFile(t, t.TempDir(), "long", "first\n"+long+"\nlast\n")
	for _, block := range []bool{false, true} {
		tp, err := NewFileTap(path, text.Config{Block: block, RecordMax: 4 << 20})
		if err != nil {
			t.Fatal(err)
		}
		r, err := taptest.Open(t, tp, nil)
		if err != nil {
			t.Fatal(err)
		}
		bodies, _, err := taptest.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := string(taptest.JoinLines(bodies)), "first\n"+long+"\nlast\n"; got != want {
			t.Errorf("block=%v: got %d bytes, want %d", block, len(got), len(want))
		}
	}
}

// The glob matches fifteen files without final newlines, and a directory.
func TestGlobWithoutFinalNewlines(t *testing.T) {
	dir := t.TempDir()
	taptest.WriteFile(t, dir, "x.go/keep", "not this\n")
	want := ""
	for i := range 15 {
		content := fmt.Sprintf("package p%02d\n\nvar end%02d", i, i)
		taptest.WriteFile(t, dir, fmt.Sprintf("f%02d.go", i), content)
		want += content + "\n"
	}
	for _, block := range []bool{false, true} {
		tp, err := NewGlobTap([]string{dir + "/**/*.go"}, text.Config{Block: block})
		if err != nil {
			t.Fatal(err)
		}
		r, err := taptest.Open(t, tp, nil)
		if err != nil {
			t.Fatal(err)
		}
		bodies, marks, err := taptest.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		if got := string(taptest.JoinLines(bodies)); got != want {
			t.Errorf("block=%v: got %q, want %q", block, got, want)
		}
		if lines := 15 * 3; !block && len(bodies) != lines {
			t.Errorf("%d records, want %d", len(bodies), lines)
		}
		for _, m := range marks {
			if len(m) > 4<<10 {
				t.Errorf("a mark of %d bytes", len(m))
			}
		}
	}
}

// The error for an overlong line names the place where that line starts.
func TestLongLineErrorNamesItsStart(t *testing.T) {
	const long = "xxxxxxxxxxxx"
	for _, tc := range []struct {
		files []string
		want  text.DataError
	}{
		{[]string{long}, text.DataError{File: "0", Offset: 0, RecordMax: 8}},
		{[]string{"one\ntwo", "", long}, text.DataError{File: "2", Offset: 0, RecordMax: 8}},
		{[]string{"one\n", long}, text.DataError{File: "1", Offset: 0, RecordMax: 8}},
		{[]string{"one\n", "", "two\n" + long}, text.DataError{File: "2", Offset: 4, RecordMax: 8}},
	} {
		dir := t.TempDir()
		for i, content := range tc.files {
			taptest.WriteFile(t, dir, fmt.Sprint(i), content)
		}
		tp, err := NewGlobTap([]string{dir + "/*"}, text.Config{RecordMax: 8})
		if err != nil {
			t.Fatal(err)
		}
		r, err := taptest.Open(t, tp, nil)
		if err != nil {
			t.Fatal(err)
		}
		tc.want.File = dir + "/" + tc.want.File
		_, _, err = taptest.ReadAll(r)
		var de *text.DataError
		if !errors.As(err, &de) || *de != tc.want {
			t.Errorf("%q: error %v, want %v", tc.files, err, &tc.want)
		}
	}
}

// The blocks of a large file start at 4 KiB and grow, each in proportion to the text before it.
func TestBlockSizes(t *testing.T) {
	line := strings.Repeat("x", 99) + "\n"
	path := taptest.WriteFile(t, t.TempDir(), "f", strings.Repeat(line, 100_000)) // 10 MB
	tp, err := NewFileTap(path, text.Config{Block: true})
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, nil)
	if err != nil {
		t.Fatal(err)
	}
	bodies, _, err := taptest.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	before := 0
	for i, b := range bodies {
		target := min(max(before/64, 4<<10), 512<<10)
		if n := len(b) + 1; i < len(bodies)-1 && (n < target || n >= target+len(line)) {
			t.Fatalf("block %d after %d bytes has %d, target %d", i, before, n, target)
		}
		before += len(b) + 1
	}
	if before != 10_000_000 {
		t.Errorf("%d bytes came out", before)
	}
}

func TestCancelledReader(t *testing.T) {
	tp, err := NewFileTap(taptest.WriteFile(t, t.TempDir(), "f", "a\n"), text.Config{})
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, nil)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	why := errors.New("why")
	cancel(why)
	if _, _, err := r.Next(ctx); !errors.Is(err, why) {
		t.Errorf("error %v, want %v", err, why)
	}
}

// positionAt returns a position at offset, without checksums, for a file that has not actually been read.
func positionAt(offset int64) stream.Position {
	p := filepos.Position{RuleHash: text.NewFramingRule(text.Config{}, text.FrameGrowingBlocks).Hash(), Offset: offset, PartitionOffset: offset}
	return p.Append(nil)
}

func TestFileTapHasOnePartition(t *testing.T) {
	tp, err := NewFileTap("in.txt", text.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if got, _ := tp.Partitions(t.Context()); len(got) != 1 || got[0] != "in.txt" {
		t.Errorf("partitions %q", got)
	}
	if _, err := tp.Open(t.Context(), "other", nil); err == nil {
		t.Error("a partition that there is not was opened")
	}
}

// The tap waits for a file that is not regular as it does for standard input.
func TestNamedPipe(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fifo")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	writer := make(chan *os.File, 1) // receives only once the tap has opened the pipe too
	go func() {
		w, _ := os.OpenFile(path, os.O_WRONLY, 0) // Blocks until the tap opens the pipe.
		writer <- w
	}()
	tp, err := NewFileTap(path, text.Config{})
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, nil)
	if err != nil {
		t.Fatal(err)
	}
	w := <-writer
	why := errors.New("why")
	ctx, cancel := context.WithTimeoutCause(t.Context(), 10*time.Millisecond, why)
	defer cancel()
	if _, _, err := r.Next(ctx); !errors.Is(err, why) {
		t.Errorf("error %v, want %v", err, why)
	}
	_, _ = w.WriteString("a\nb")
	_ = w.Close()
	bodies, _, err := taptest.ReadAll(r)
	if got := fmt.Sprintf("%q", bodies); err != nil || got != `["a" "b"]` {
		t.Errorf("got %s, %v", got, err)
	}
}

// A directory that cannot be listed may hold input, so it is reported rather than silently skipped.
func TestGlobUnreadableDirectory(t *testing.T) {
	tier.NotRoot(t)
	dir := t.TempDir()
	taptest.WriteFile(t, dir, "in/f", "a\n")
	if err := os.Chmod(dir+"/in", 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Chmod(dir+"/in", 0o755) })
	tp, err := NewGlobTap([]string{dir + "/**"}, text.Config{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = taptest.Open(t, tp, nil)
	n, got := tp.(*filesTap).Unreadable(dir + "/**")
	if want := dir + "/in: the directory cannot be listed: permission denied"; err != nil || n != 1 || got != want {
		t.Errorf("%d unreadable, %q, error %v; want %q", n, got, err, want)
	}
}
