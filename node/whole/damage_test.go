package whole

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"weir/internal/tier"
	"weir/stream"
)

// careless copies its input, and ends well whatever becomes of its writes.
func careless(_ context.Context, stdin, stdout *os.File) error {
	_, _ = io.Copy(stdout, stdin)
	return nil
}

// rest reads all records behind a position.
func rest(ctx context.Context, r stream.Reader) (got []string, _ error) {
	defer r.Close()
	for {
		out, _, err := r.Next(ctx)
		if err != nil {
			return got, err
		}
		got = append(got, string(out.Body))
	}
}

// TestDamage does each harm to each file, at each stage of a run. The run is right, or it fails for good.
func TestDamage(t *testing.T) {
	tier.Slow(t)
	edit := func(change func([]byte) []byte) func(string) error {
		return func(path string) error {
			b, err := os.ReadFile(path)
			if err != nil || len(b) == 0 {
				return err
			}
			return os.WriteFile(path, change(b), 0o600)
		}
	}
	harms := map[string]func(string) error{
		"removed":   os.Remove,
		"emptied":   edit(func([]byte) []byte { return nil }),
		"truncated": edit(func(b []byte) []byte { return b[:len(b)/2] }),
		"altered":   edit(func(b []byte) []byte { b[len(b)/2] ^= 1; return b }),
		"extended":  edit(func(b []byte) []byte { return append(b, "more\n"...) }),
	}
	var want []string
	for _, c := range "abcd" {
		want = append(want, strings.Repeat(string(c), 100_000)) // more than one read
	}
	for name, harm := range harms {
		for _, c := range []struct{ stage, file string }{
			{"gathers", "input.0"}, {"down", "input.0"}, {"down", ".input.0.seen"}, {"down", ".sum-input-0"}, {"gathered", "input.0"},
			{"reads", "result.0"}, {"down again", "result.0"}, {"down again", ".sum-result-0"},
		} {
			t.Run(fmt.Sprint(c.file, " ", name, " while it ", c.stage), func(t *testing.T) {
				dir := t.TempDir()
				got, err := runThrough(t, dir, want, func(stage string) {
					if stage != c.stage {
						return
					}
					if err := harm(filepath.Join(dir, c.file)); err != nil {
						t.Fatal(err)
					}
				})
				if _, fails := errors.AsType[*stream.ConfigError](err); !fails && (err != io.EOF || !slices.Equal(got, want)) {
					t.Errorf("%d records, %v", len(got), err)
				}
			})
		}
	}
	if got, err := runThrough(t, t.TempDir(), want, func(string) {}); err != io.EOF || !slices.Equal(got, want) {
		t.Errorf("without harm: %d records, %v", len(got), err)
	}
}

// runThrough passes four lines through a role whose node starts three times, and calls at with the name of each stage.
func runThrough(t *testing.T, dir string, lines []string, at func(stage string)) ([]string, error) {
	ctx, h := t.Context(), begin(t, Config{Dir: dir, Node: "n", Run: careless}, true)
	restart := func(stage string) error {
		h.sink.Close()
		at(stage)
		return h.sink.(stream.FileSink).Begin(ctx, false)
	}
	h.write(lines[:2]...)
	at("gathers")
	if err := h.sink.Write(ctx, []stream.Record{{Out: stream.Out{Body: []byte(lines[2])}}}, stream.Seen{}); err != nil {
		return nil, err
	}
	if err := errors.Join(h.tap.Note([]byte("start")), restart("down")); err != nil {
		return nil, err
	}
	h.write(lines[3])
	at("gathered")
	h.tap.End()
	r, err := h.tap.Open(ctx, "result", nil)
	if err != nil {
		return nil, err
	}
	first, behind, err := r.Next(ctx)
	if err != nil {
		return nil, err
	}
	got, behind := []string{string(first.Body)}, slices.Clone(behind)
	at("reads")
	if more, err := rest(ctx, r); err != io.EOF || !slices.Equal(more, lines[1:]) {
		return append(got, more...), err
	}
	if err := restart("down again"); err != nil {
		return nil, err
	}
	h.tap.End()
	if r, err = h.tap.Open(ctx, "result", behind); err != nil {
		return nil, err
	}
	more, err := rest(ctx, r)
	return append(got, more...), err
}

// faulty is a file whose first Write takes one byte and fails, or whose Sync fails.
type faulty struct {
	*os.File
	write, sync *error
}

func (f faulty) Write(p []byte) (int, error) {
	if err := *f.write; err != nil {
		*f.write = nil
		n, _ := f.File.Write(p[:1])
		return n, err
	}
	return f.File.Write(p)
}

func (f faulty) Sync() (err error) {
	err, *f.sync = *f.sync, nil
	return err
}

// TestFaultyResult has the disk fail once under a program that does not notice. A full one is waited for, a broken one fails the run.
func TestFaultyResult(t *testing.T) {
	for _, c := range []struct{ write, sync, want error }{
		{syscall.ENOSPC, nil, io.EOF}, {nil, syscall.ENOSPC, io.EOF}, {syscall.EIO, nil, syscall.EIO}, {nil, syscall.EIO, syscall.EIO},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := begin(t, Config{Dir: t.TempDir(), Node: "n", Run: careless}, true)
			h.tap.role.create = func(path string) (resultFile, error) {
				f, err := os.Create(path)
				return faulty{f, &c.write, &c.sync}, err
			}
			h.write("one", "two")
			h.tap.End()
			r, err := h.tap.Open(t.Context(), "result", nil)
			if err != nil {
				t.Fatal(err)
			}
			got, err := rest(t.Context(), r)
			if !errors.Is(err, c.want) || err == io.EOF && !slices.Equal(got, []string{"one", "two"}) || err != io.EOF && len(got) > 0 {
				t.Errorf("%q, %v, want %v", got, err, c.want)
			}
		})
	}
}

// TestLeftBehind has a program leave a process behind that holds its stdout. What the program printed goes on.
func TestLeftBehind(t *testing.T) {
	h := begin(t, Config{Node: "n", Run: func(ctx context.Context, stdin, stdout *os.File) error {
		fd, err := syscall.Dup(int(stdout.Fd()))
		t.Cleanup(func() { syscall.Close(fd) })
		return errors.Join(err, count(ctx, stdin, stdout))
	}}, true)
	h.write("a")
	h.tap.End()
	if got, _ := h.read(nil, 9); !slices.Equal(got, []string{"a 1", "end"}) {
		t.Errorf("%q", got)
	}
}
