package read

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// The lines of a named pipe are not held back to fill a block, and no later reader can resume that generation.
func TestBlocksOfANamedPipe(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "fifo")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	w := taptest.Must(os.OpenFile(path, os.O_RDWR, 0))
	defer w.Close()
	tp := taptest.Must(NewFileTap(path, text.Config{Block: true, Workers: 2}))
	r := taptest.Must(taptest.Open(t, tp, nil))
	_, _ = w.WriteString("a\nb\nc")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second) // Only a failing test waits this long.
	defer cancel()
	out, at, err := r.Next(ctx)
	if err != nil || string(out.Body) != "a\nb" {
		t.Fatalf("%q, %v", out.Body, err)
	}
	if err := os.Rename(taptest.WriteFile(t, dir, "file", "a\nb\nc\n"), path); err != nil {
		t.Fatal(err)
	}
	if _, err := taptest.Open(t, tp, at); !errors.Is(err, stream.ErrReset) {
		t.Errorf("a file with the same text is cut otherwise: %v, want a reset", err)
	}
}

// Before damaged input causes an error, blocks deliver as much as single lines would.
func TestBlocksBeforeDamage(t *testing.T) {
	dir := t.TempDir()
	var rows strings.Builder
	for i := range 3000 {
		rows.WriteString(strings.Repeat("x", i%7) + ",\"two\nlines\"\n")
	}
	packed := taptest.Compress(t, "f.gz", "a,b\n"+rows.String())
	for cut := 1; cut < 60; cut += 7 {
		path := taptest.WriteFile(t, dir, "f.gz", packed[:len(packed)-cut])
		for _, csv := range []bool{false, true} {
			want, _, _ := taptest.ReadAll(taptest.Must(taptest.Open(t, taptest.Must(NewFileTap(path, text.Config{CSV: csv})), nil)))
			got, _, err := taptest.ReadAll(taptest.Must(taptest.Open(t, taptest.Must(NewFileTap(path, text.Config{CSV: csv, Block: true})), nil)))
			if _, damaged := errors.AsType[*text.DamagedError](err); !damaged || len(want) == 0 || string(taptest.JoinLines(got)) != string(taptest.JoinLines(want)) {
				t.Fatalf("%d bytes short, CSV %t: %d bytes and %v, want %d", cut, csv, len(taptest.JoinLines(got)), err, len(taptest.JoinLines(want)))
			}
		}
	}
}
