package whole

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
)

// countLines is a program that prints the first byte of its input, and the number of lines.
func countLines(_ context.Context, stdin, stdout *os.File) error {
	text, err := io.ReadAll(stdin)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(stdout, "%.1s %d\n", text, strings.Count(string(text), "\n"))
	return err
}

// testRole holds the tap and the sink of a role, as its node would.
type testRole struct {
	t       *testing.T
	tap     *resultTap
	sink    stream.Sink
	nextSeq uint64
}

func startTestRole(t *testing.T, cfg Config, fresh bool) *testRole {
	t.Helper()
	tap, sink, err := New(cfg)
	if err == nil {
		err = sink.(stream.FileSink).Begin(t.Context(), fresh)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { sink.Close() })
	return &testRole{t: t, tap: tap.(*resultTap), sink: sink}
}

func (h *testRole) write(lines ...string) {
	h.t.Helper()
	for _, line := range lines {
		r := stream.Record{ID: stream.ID{Source: 1, Seq: h.nextSeq}, Out: stream.Out{Body: []byte(line)}}
		h.nextSeq++
		if err := h.sink.Write(h.t.Context(), []stream.Record{r}, stream.Seen{Source: 1, Bytes: []byte(line[:1])}); err != nil {
			h.t.Fatal(err)
		}
	}
}

// read reads up to n records after pos, and returns them with the position after the last one. It reports io.EOF as
// the record "end".
func (h *testRole) read(pos stream.Position, n int) (got []string, nextPos stream.Position) {
	h.t.Helper()
	r, err := h.tap.Open(h.t.Context(), "result", pos)
	if err != nil {
		h.t.Fatal(err)
	}
	defer r.Close()
	for range n {
		out, recordPos, err := r.Next(h.t.Context())
		if errors.Is(err, io.EOF) {
			return append(got, "end"), nextPos
		}
		if err != nil {
			h.t.Fatal(err)
		}
		got, nextPos = append(got, string(out.Body)), slices.Clone(recordPos)
	}
	return got, nextPos
}

// The program runs over the lines of each minute that has any, and over the remaining lines when the input ends.
func TestProgramRunsOncePerNonEmptyPeriod(t *testing.T) {
	for _, dir := range []string{"", t.TempDir()} {
		synctest.Test(t, func(t *testing.T) {
			h := startTestRole(t, Config{Dir: dir, Node: "n", Run: countLines, Every: time.Minute}, true)
			go func() {
				h.write("a", "a")
				time.Sleep(59 * time.Second)
				h.write("a")
				time.Sleep(2 * time.Second) // The reader or the next write seals the input.
				h.write("b")
				time.Sleep(3 * time.Minute)
				h.write("c", "c")
				h.tap.End()
			}()
			if got, _ := h.read(nil, 9); !slices.Equal(got, []string{"a 3", "b 1", "c 2", "end"}) {
				t.Errorf("%q", got)
			}
			if lateness := time.Since(time.Date(2000, 1, 1, 0, 4, 1, 0, time.UTC)); lateness != 0 {
				t.Errorf("the end came %v late", lateness)
			}
		})
	}
}

// slowSpool takes 25 seconds for each Write.
type slowSpool struct{ spoolFile }

func (s slowSpool) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	time.Sleep(25 * time.Second) // virtual time
	return s.spoolFile.Write(ctx, rs, seen)
}

// The test writes without a pause, so that every minute ends during a Write.
func TestPeriodEndsDuringWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startTestRole(t, Config{Node: "n", Run: countLines, Every: time.Minute}, true)
		h.tap.role.spool = slowSpool{h.tap.role.spool}
		h.write("a", "a", "a", "b", "b", "c")
		h.tap.End()
		if got, _ := h.read(nil, 9); !slices.Equal(got, []string{"a 3", "b 2", "c 1", "end"}) {
			t.Errorf("%q", got)
		}
	})
}

// The role restarts with inputs in different states. Sealed inputs are emitted exactly once, the active input is
// resumed, and the sink retains its dedup set.
func TestPeriodsResumeAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Dir: t.TempDir(), Node: "n", Run: countLines, Every: time.Minute}
		h := startTestRole(t, cfg, true)
		h.write("a", "a")
		time.Sleep(time.Minute)
		h.write("b")
		time.Sleep(time.Minute)
		h.write("c")
		got, pos := h.read(nil, 1)
		if !slices.Equal(got, []string{"a 2"}) {
			t.Fatalf("%q", got)
		}
		h.sink.Close()
		// Simulate a crash in the middle of sealing another input.
		if err := os.WriteFile(filepath.Join(cfg.Dir, "input.3"), nil, 0o600); err != nil {
			t.Fatal(err)
		}

		h = startTestRole(t, cfg, false)
		if seen, err := h.sink.Load(t.Context(), 1); err != nil || string(seen) != "aabc" {
			t.Errorf("it has seen %q, %v", seen, err)
		}
		h.tap.End()
		if got, _ := h.read(pos, 9); !slices.Equal(got, []string{"b 1", "c 1", "end"}) {
			t.Errorf("%q", got)
		}
		_, pos = h.read(pos, 2)
		h.tap.Forget(pos)
		if left, _ := filepath.Glob(filepath.Join(cfg.Dir, "*.[0-2]*")); len(left) != 1 {
			t.Errorf("%q are left, want the last result", left)
		}
	})
}

// The cluster's log has a newer position than the reader, as after a restart without a leader. Results that the reader
// has yet to read must be retained. A later reader cannot open a position whose results have been removed. An empty
// result does not disturb the sequence.
func TestForgetSparesUnreadResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silentOnB := func(ctx context.Context, stdin, stdout *os.File) error {
			text, err := io.ReadAll(stdin)
			if err == nil && text[0] != 'b' {
				_, err = stdout.Write(text)
			}
			return err
		}
		h := startTestRole(t, Config{Dir: t.TempDir(), Node: "n", Run: silentOnB, Every: time.Minute}, true)
		for _, line := range []string{"a", "b", "c", "d"} {
			h.write(line)
			time.Sleep(time.Minute)
		}
		h.tap.End()
		_, last := h.read(nil, 3)

		r, err := h.tap.Open(t.Context(), "result", nil)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		h.tap.Forget(last)
		for _, want := range []string{"a", "c", "d"} {
			if out, _, err := r.Next(t.Context()); err != nil || string(out.Body) != want {
				t.Errorf("%q, %v, want %s", out.Body, err, want)
			}
		}
		h.tap.Forget(last)
		_, err = h.tap.Open(t.Context(), "result", nil)
		if _, retry := stream.RetryAfter(err); !retry {
			t.Errorf("the start is opened though it was removed: %v", err)
		}
	})
}

// fullDiskSpool cannot start a new input, because its disk is full.
type fullDiskSpool struct{ spoolFile }

func (fullDiskSpool) Next(string) error { return stream.Retry(0, syscall.ENOSPC) }

// The result of a minute that was sealed before the disk filled up can still be read.
func TestSealedPeriodIsReadDespiteFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startTestRole(t, Config{Node: "n", Run: countLines, Every: time.Minute}, true)
		h.write("a")
		time.Sleep(time.Minute)
		h.write("b")
		time.Sleep(time.Minute)
		h.tap.role.spool = fullDiskSpool{h.tap.role.spool}
		if got, _ := h.read(nil, 1); !slices.Equal(got, []string{"a 1"}) {
			t.Errorf("%q", got)
		}
	})
}

// A whole-input program runs even if there are no lines.
func TestProgramRunsOverEmptyInput(t *testing.T) {
	h := startTestRole(t, Config{Node: "n", Run: func(_ context.Context, _, stdout *os.File) error {
		_, err := stdout.WriteString("0\n")
		return err
	}}, true)
	h.tap.End()
	if got, _ := h.read(nil, 9); !slices.Equal(got, []string{"0", "end"}) {
		t.Errorf("%q", got)
	}
}

// A program whose interpreter is missing must fail, rather than count as a program that prints nothing.
func TestMissingProgramIsConfigError(t *testing.T) {
	h := startTestRole(t, Config{Node: "n", Dir: t.TempDir(), Run: func(context.Context, *os.File, *os.File) error {
		return &stream.ConfigError{Err: fmt.Errorf("run count: %w", fs.ErrNotExist)}
	}}, true)
	h.write("a")
	h.tap.End()
	r, err := h.tap.Open(t.Context(), "result", nil)
	if err == nil {
		_, _, err = r.Next(t.Context())
	}
	if _, config := errors.AsType[*stream.ConfigError](err); !config {
		t.Errorf("%v, want the error of the program", err)
	}
}

// Lines arrive after the input has ended, as in a replay or a second run. The program runs over those lines alone.
func TestLateRecordsGetTheirOwnResult(t *testing.T) {
	for _, every := range []time.Duration{0, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			cfg := Config{Node: "n", Dir: t.TempDir(), Run: countLines, Every: every}
			h := startTestRole(t, cfg, true)
			var pos stream.Position
			run := func(lines ...string) {
				t.Helper()
				h.write(lines...)
				if open, _ := h.tap.Holds(); !open {
					t.Errorf("it does not hold %q", lines)
				}
				h.tap.End()
				var got []string
				if got, pos = h.read(pos, 9); !slices.Equal(got, []string{fmt.Sprint(lines[0], " ", len(lines)), "end"}) {
					t.Errorf("of %q came %q", lines, got)
				}
			}
			run("a")
			run("b", "b")
			if len(h.tap.Late()) == 0 {
				t.Error("nobody is told of the late lines")
			}
			h.sink.Close()
			cfg.Tap.Block = true // A second run may split results into records differently.
			h = startTestRole(t, cfg, false)
			end := h.tap.Ending()
			h.write("c")
			if end(); h.tap.role.inputEnded {
				t.Error("an end counts that was found before the last line came")
			}
			h.tap.End()
			if got, _ := h.read(pos, 9); !slices.Equal(got, []string{"c 1", "end"}) {
				t.Errorf("after a restart: %q", got)
			}
		})
	}
}

// A line is written while there are no file descriptors to start the program. The line is stored exactly once, and the
// program starts later.
func TestWriteSucceedsWhenProgramCannotStart(t *testing.T) {
	h := startTestRole(t, Config{Node: "n", Run: countLines}, true)
	var oldLimit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &oldLimit); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 0, Max: oldLimit.Max}); err != nil {
		t.Fatal(err)
	}
	r := stream.Record{Out: stream.Out{Body: []byte("a")}}
	err := h.sink.Write(t.Context(), []stream.Record{r}, stream.Seen{})
	if restoreErr := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &oldLimit); restoreErr != nil {
		t.Fatal(restoreErr)
	}
	if err != nil {
		t.Errorf("%v, though the line is written", err)
	}
	h.tap.End()
	if got, _ := h.read(nil, 9); !slices.Equal(got, []string{"a 1", "end"}) {
		t.Errorf("%q", got)
	}
}
