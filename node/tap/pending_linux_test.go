package tap

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/stream"
)

// A block does not keep the lines of a named pipe waiting for more, and no reader goes on in its generation.
func TestBlocksOfANamedPipe(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "fifo")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	w := must(os.OpenFile(path, os.O_RDWR, 0))
	defer w.Close()
	tp := must(File(path, Config{Block: true, Workers: 2}))
	r := must(open(t, tp, nil))
	_, _ = w.WriteString("a\nb\nc")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second) // only a failure takes that long
	defer cancel()
	out, at, err := r.Next(ctx)
	if err != nil || string(out.Body) != "a\nb" {
		t.Fatalf("%q, %v", out.Body, err)
	}
	if err := os.Rename(write(t, dir, "file", "a\nb\nc\n"), path); err != nil {
		t.Fatal(err)
	}
	if _, err := open(t, tp, at); !errors.Is(err, stream.ErrReset) {
		t.Errorf("a file with the same text is cut otherwise: %v, want a reset", err)
	}
}

// Blocks bring all that single lines bring before the input turns out to be damaged.
func TestBlocksBeforeDamage(t *testing.T) {
	dir := t.TempDir()
	var rows strings.Builder
	for i := range 3000 {
		rows.WriteString(strings.Repeat("x", i%7) + ",\"two\nlines\"\n")
	}
	packed := pack(t, "f.gz", "a,b\n"+rows.String())
	for cut := 1; cut < 60; cut += 7 {
		path := write(t, dir, "f.gz", packed[:len(packed)-cut])
		for _, csv := range []bool{false, true} {
			want, _, _ := readAll(must(open(t, must(File(path, Config{CSV: csv})), nil)))
			got, _, err := readAll(must(open(t, must(File(path, Config{CSV: csv, Block: true})), nil)))
			if _, damaged := errors.AsType[*DamagedError](err); !damaged || len(want) == 0 || string(joined(got)) != string(joined(want)) {
				t.Fatalf("%d bytes short, CSV %t: %d bytes and %v, want %d", cut, csv, len(joined(got)), err, len(joined(want)))
			}
		}
	}
}

// A socket tells only once that it was reset, and seems to have ended after that.
func TestStdinKeepsAnErrorWithinABlock(t *testing.T) {
	fds := must(syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0))
	in, peer := os.NewFile(uintptr(fds[0]), "in"), os.NewFile(uintptr(fds[1]), "peer")
	defer in.Close()
	if err := syscall.SetsockoptInt(fds[1], syscall.SOL_SOCKET, syscall.SO_SNDBUF, 128<<10); err != nil {
		t.Fatal(err)
	}
	_, _ = in.WriteString("unread, so that closing resets")
	_, _ = peer.WriteString(kilobytes(65))
	_ = peer.Close()
	got, _, err := readAll(openStdin(t, in, Config{Block: true, Workers: 1}))
	if !errors.Is(err, syscall.ECONNRESET) || string(joined(got)) != kilobytes(65) {
		t.Errorf("%d bytes and %v, want all and a reset", len(joined(got)), err)
	}
}
