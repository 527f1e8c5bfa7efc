package read

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

func TestFileChangesWhileItIsRead(t *testing.T) {
	version := func(letter string) string { return strings.Repeat(strings.Repeat(letter, 1023)+"\n", 2048) }
	write := func(content string) func(string) error {
		return func(path string) error { return os.WriteFile(path, []byte(content), 0o600) }
	}
	for name, c := range map[string]struct {
		change  func(path string) error
		isMixed bool
	}{
		"overwritten": {write(version("b")), true},
		"emptied":     {write(""), true},
		"appended":    {write(version("a") + "more\n"), false},
		"rewritten":   {write(version("a")), false},
		"renamed over": {func(path string) error {
			return errors.Join(write(version("b"))(path+".new"), os.Rename(path+".new", path))
		}, false},
	} {
		path := taptest.WriteFile(t, t.TempDir(), "in", version("a"))
		if err := os.Chtimes(path, time.Time{}, time.Unix(1, 0)); err != nil { // Any write now changes the time.
			t.Fatal(err)
		}
		tap, err := NewFileTap(path, text.Config{})
		if err != nil {
			t.Fatal(err)
		}
		partitions, _ := tap.Partitions(t.Context())
		r, err := tap.(stream.RereadTap).SkipHistory(nil).Open(t.Context(), partitions[0], nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err = r.Next(t.Context()); err == nil {
			err = c.change(path)
		}
		for err == nil {
			_, _, err = r.Next(t.Context())
		}
		if isMixed := strings.Contains(err.Error(), "changed while it was read"); isMixed != c.isMixed || !isMixed && err != io.EOF {
			t.Errorf("%s: got %v, want an error about a change: %t", name, err, c.isMixed)
		}
		r.Close()
	}
}
