package read

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"testing"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// A glob skips, with a warning, files that could block forever, and the pipeline's own outputs under any name.
func TestGlobSkipsSpecialFilesAndOutputs(t *testing.T) {
	dir := t.TempDir()
	taptest.WriteFile(t, dir, "a", "1")
	taptest.WriteFile(t, dir, "out/b", "2")
	if err := errors.Join(syscall.Mkfifo(dir+"/fifo", 0o600), os.Symlink(dir+"/out/b", dir+"/link"), os.Link(dir+"/out/b", dir+"/hard")); err != nil {
		t.Fatal(err)
	}
	for _, shared := range []bool{false, true} {
		var log bytes.Buffer
		cfg := text.Config{Outputs: []string{dir + "/out/b", dir + "/none"}, Shared: shared, Log: slog.New(slog.NewTextHandler(&log, nil))}
		tp, err := NewGlobTap([]string{dir + "/**"}, cfg)
		if err != nil {
			t.Fatal(err)
		}
		r, err := taptest.Open(t, tp, nil)
		if err != nil {
			t.Fatal(err)
		}
		bodies, _, err := taptest.ReadAll(r)
		if got := string(taptest.JoinLines(bodies)); err != nil || got != "1\n" {
			t.Errorf("got %q, %v", got, err)
		}
		for _, name := range []string{"/fifo", "/link", "/hard", "/out/b"} {
			if !strings.Contains(log.String(), dir+name) {
				t.Errorf("%s is not named: %s", name, log.String())
			}
		}
	}
}

// A file with a UTF-16 byte order mark is rejected, since it cannot be split at newline bytes.
func TestUTF16IsRejected(t *testing.T) {
	for _, content := range []string{"\xff\xfea\x00\n\x00", "\xfe\xff\x00a\x00\n"} {
		dir := t.TempDir()
		file := taptest.WriteFile(t, dir, "b", content)
		taptest.WriteFile(t, dir, "a", "text\n")
		packed := taptest.WriteFile(t, dir, "c/x.gz", taptest.Compress(t, ".gz", content))
		for _, mk := range []func(text.Config) (stream.Tap, error){
			func(c text.Config) (stream.Tap, error) { return NewFileTap(file, c) },
			func(c text.Config) (stream.Tap, error) { return NewFileTap(packed, c) },
			func(c text.Config) (stream.Tap, error) { return NewFollowTap(file, c) },
			func(c text.Config) (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, c) },
			func(c text.Config) (stream.Tap, error) { return text.Stdin(strings.NewReader(content), c) },
		} {
			tp, err := mk(text.Config{})
			if err != nil {
				t.Fatal(err)
			}
			r, err := taptest.Open(t, tp, nil)
			if err == nil {
				_, _, err = taptest.ReadAll(r)
			}
			var utf16 *text.EncodingError
			if !errors.As(err, &utf16) {
				t.Errorf("error %v", err)
			}
		}
	}
}
