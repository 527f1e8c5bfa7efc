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

// copyIgnoringErrors is a program that copies its input, and succeeds even if its writes fail.
func copyIgnoringErrors(_ context.Context, stdin, stdout *os.File) error {
	_, _ = io.Copy(stdout, stdin)
	return nil
}

// readRemaining reads records until r returns an error, and closes r.
func readRemaining(ctx context.Context, r stream.Reader) (got []string, _ error) {
	defer r.Close()
	for {
		out, _, err := r.Next(ctx)
		if err != nil {
			return got, err
		}
		got = append(got, string(out.Body))
	}
}

// Each kind of corruption is applied to each file, at each stage of a run. The run must either produce the correct
// output or fail permanently.
func TestDamagedFileNeverCorruptsOutput(t *testing.T) {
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
	corruptions := map[string]func(string) error{
		"removed":   os.Remove,
		"emptied":   edit(func([]byte) []byte { return nil }),
		"truncated": edit(func(b []byte) []byte { return b[:len(b)/2] }),
		"altered":   edit(func(b []byte) []byte { b[len(b)/2] ^= 1; return b }),
		"extended":  edit(func(b []byte) []byte { return append(b, "more\n"...) }),
	}
	var want []string
	for _, c := range "abcd" {
		want = append(want, strings.Repeat(string(c), 100_000)) // too long for a single read
	}
	for name, corrupt := range corruptions {
		for _, c := range []struct{ stage, file string }{
			{"gathers", "input.0"}, {"down", "input.0"}, {"down", ".input.0.seen"}, {"down", ".sum-input-0"}, {"gathered", "input.0"},
			{"reads", "result.0"}, {"down again", "result.0"}, {"down again", ".sum-result-0"},
		} {
			t.Run(fmt.Sprint(c.file, " ", name, " while it ", c.stage), func(t *testing.T) {
				dir := t.TempDir()
				got, err := runWithRestarts(t, dir, want, func(stage string) {
					if stage != c.stage {
						return
					}
					if err := corrupt(filepath.Join(dir, c.file)); err != nil {
						t.Fatal(err)
					}
				})
				if _, fails := errors.AsType[*stream.ConfigError](err); !fails && (err != io.EOF || !slices.Equal(got, want)) {
					t.Errorf("%d records, %v", len(got), err)
				}
			})
		}
	}
	if got, err := runWithRestarts(t, t.TempDir(), want, func(string) {}); err != io.EOF || !slices.Equal(got, want) {
		t.Errorf("without harm: %d records, %v", len(got), err)
	}
}

// runWithRestarts passes four lines through a role whose node restarts twice. It calls atStage with the name of each
// stage.
func runWithRestarts(t *testing.T, dir string, lines []string, atStage func(stage string)) ([]string, error) {
	ctx, h := t.Context(), startTestRole(t, Config{Dir: dir, Node: "n", Run: copyIgnoringErrors}, true)
	restart := func(stage string) error {
		h.sink.Close()
		atStage(stage)
		return h.sink.(stream.FileSink).Begin(ctx, false)
	}
	h.write(lines[:2]...)
	atStage("gathers")
	if err := h.sink.Write(ctx, []stream.Record{{Out: stream.Out{Body: []byte(lines[2])}}}, stream.Seen{}); err != nil {
		return nil, err
	}
	if err := errors.Join(h.tap.Note([]byte("start")), restart("down")); err != nil {
		return nil, err
	}
	h.write(lines[3])
	atStage("gathered")
	h.tap.End()
	r, err := h.tap.Open(ctx, "result", nil)
	if err != nil {
		return nil, err
	}
	first, pos, err := r.Next(ctx)
	if err != nil {
		return nil, err
	}
	got, pos := []string{string(first.Body)}, slices.Clone(pos)
	atStage("reads")
	if more, err := readRemaining(ctx, r); err != io.EOF || !slices.Equal(more, lines[1:]) {
		return append(got, more...), err
	}
	if err := restart("down again"); err != nil {
		return nil, err
	}
	h.tap.End()
	if r, err = h.tap.Open(ctx, "result", pos); err != nil {
		return nil, err
	}
	more, err := readRemaining(ctx, r)
	return append(got, more...), err
}

// faultyFile is a file whose first Write writes one byte and fails, or whose first Sync fails.
type faultyFile struct {
	*os.File
	writeErr, syncErr *error
}

func (f faultyFile) Write(p []byte) (int, error) {
	if err := *f.writeErr; err != nil {
		*f.writeErr = nil
		n, _ := f.File.Write(p[:1])
		return n, err
	}
	return f.File.Write(p)
}

func (f faultyFile) Sync() (err error) {
	err, *f.syncErr = *f.syncErr, nil
	return err
}

// The disk fails once, and the program does not notice. The role must wait out a full disk, and fail on an I/O error.
func TestDiskErrorWhileWritingResult(t *testing.T) {
	for _, c := range []struct{ write, sync, want error }{
		{syscall.ENOSPC, nil, io.EOF}, {nil, syscall.ENOSPC, io.EOF}, {syscall.EIO, nil, syscall.EIO}, {nil, syscall.EIO, syscall.EIO},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := startTestRole(t, Config{Dir: t.TempDir(), Node: "n", Run: copyIgnoringErrors}, true)
			h.tap.role.createFile = func(path string) (resultFile, error) {
				f, err := os.Create(path)
				return faultyFile{f, &c.write, &c.sync}, err
			}
			h.write("one", "two")
			h.tap.End()
			r, err := h.tap.Open(t.Context(), "result", nil)
			if err != nil {
				t.Fatal(err)
			}
			got, err := readRemaining(t.Context(), r)
			if !errors.Is(err, c.want) || err == io.EOF && !slices.Equal(got, []string{"one", "two"}) || err != io.EOF && len(got) > 0 {
				t.Errorf("%q, %v, want %v", got, err, c.want)
			}
		})
	}
}

// The program leaves behind a process that keeps its stdout open. Its output must still be emitted.
func TestLeftoverProcessDoesNotBlockResult(t *testing.T) {
	h := startTestRole(t, Config{Node: "n", Run: func(ctx context.Context, stdin, stdout *os.File) error {
		fd, err := syscall.Dup(int(stdout.Fd()))
		t.Cleanup(func() { syscall.Close(fd) })
		return errors.Join(err, countLines(ctx, stdin, stdout))
	}}, true)
	h.write("a")
	h.tap.End()
	if got, _ := h.read(nil, 9); !slices.Equal(got, []string{"a 1", "end"}) {
		t.Errorf("%q", got)
	}
}
