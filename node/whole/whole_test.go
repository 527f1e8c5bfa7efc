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

// count prints how many lines it reads, behind what they begin with.
func count(_ context.Context, stdin, stdout *os.File) error {
	text, err := io.ReadAll(stdin)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(stdout, "%.1s %d\n", text, strings.Count(string(text), "\n"))
	return err
}

// halves are a role as its node has it.
type halves struct {
	t    *testing.T
	tap  *output
	sink stream.Sink
	next uint64
}

func begin(t *testing.T, cfg Config, fresh bool) *halves {
	t.Helper()
	tap, sink, err := New(cfg)
	if err == nil {
		err = sink.(stream.FileSink).Begin(t.Context(), fresh)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { sink.Close() })
	return &halves{t: t, tap: tap.(*output), sink: sink}
}

func (h *halves) write(lines ...string) {
	h.t.Helper()
	for _, line := range lines {
		r := stream.Record{ID: stream.ID{Source: 1, Seq: h.next}, Out: stream.Out{Body: []byte(line)}}
		h.next++
		if err := h.sink.Write(h.t.Context(), []stream.Record{r}, stream.Seen{Source: 1, Bytes: []byte(line[:1])}); err != nil {
			h.t.Fatal(err)
		}
	}
}

// read reads so many records after a position, and returns the position behind them.
func (h *halves) read(at stream.Position, n int) (got []string, behind stream.Position) {
	h.t.Helper()
	r, err := h.tap.Open(h.t.Context(), "result", at)
	if err != nil {
		h.t.Fatal(err)
	}
	defer r.Close()
	for range n {
		out, at, err := r.Next(h.t.Context())
		if errors.Is(err, io.EOF) {
			return append(got, "end"), behind
		}
		if err != nil {
			h.t.Fatal(err)
		}
		got, behind = append(got, string(out.Body)), slices.Clone(at)
	}
	return got, behind
}

// TestEvery has the program run over the lines of each minute that has some, and over the last ones when the input ends.
func TestEvery(t *testing.T) {
	for _, dir := range []string{"", t.TempDir()} {
		synctest.Test(t, func(t *testing.T) {
			h := begin(t, Config{Dir: dir, Node: "n", Run: count, Every: time.Minute}, true)
			go func() {
				h.write("a", "a")
				time.Sleep(59 * time.Second)
				h.write("a")
				time.Sleep(2 * time.Second) // the first line of a minute cuts, or the reader has done so
				h.write("b")
				time.Sleep(3 * time.Minute)
				h.write("c", "c")
				h.tap.End()
			}()
			if got, _ := h.read(nil, 9); !slices.Equal(got, []string{"a 3", "b 1", "c 2", "end"}) {
				t.Errorf("%q", got)
			}
			if took := time.Since(time.Date(2000, 1, 1, 0, 4, 1, 0, time.UTC)); took != 0 {
				t.Errorf("the end came %v late", took)
			}
		})
	}
}

// slow is a disk that takes 25 seconds for each Write.
type slow struct{ spool }

func (s slow) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	time.Sleep(25 * time.Second) // virtual
	return s.spool.Write(ctx, rs, seen)
}

// TestEveryUnderLoad writes without a pause, so that each minute ends during a Write.
func TestEveryUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := begin(t, Config{Node: "n", Run: count, Every: time.Minute}, true)
		h.tap.role.spool = slow{h.tap.role.spool}
		h.write("a", "a", "a", "b", "b", "c")
		h.tap.End()
		if got, _ := h.read(nil, 9); !slices.Equal(got, []string{"a 3", "b 2", "c 1", "end"}) {
			t.Errorf("%q", got)
		}
	})
}

// TestEveryGoesOn stops a role between cut, run and read: what was cut is read once, what was not comes with the rest, and the sink
// still knows what it has seen.
func TestEveryGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Dir: t.TempDir(), Node: "n", Run: count, Every: time.Minute}
		h := begin(t, cfg, true)
		h.write("a", "a")
		time.Sleep(time.Minute)
		h.write("b")
		time.Sleep(time.Minute)
		h.write("c")
		got, at := h.read(nil, 1)
		if !slices.Equal(got, []string{"a 2"}) {
			t.Fatalf("%q", got)
		}
		h.sink.Close()
		// It died as it was about to cut once more.
		if err := os.WriteFile(filepath.Join(cfg.Dir, "input.3"), nil, 0o600); err != nil {
			t.Fatal(err)
		}

		h = begin(t, cfg, false)
		if seen, err := h.sink.Load(t.Context(), 1); err != nil || string(seen) != "aabc" {
			t.Errorf("it has seen %q, %v", seen, err)
		}
		h.tap.End()
		if got, _ := h.read(at, 9); !slices.Equal(got, []string{"b 1", "c 1", "end"}) {
			t.Errorf("%q", got)
		}
		_, at = h.read(at, 2)
		h.tap.Forget(at)
		if left, _ := filepath.Glob(filepath.Join(cfg.Dir, "*.[0-2]*")); len(left) != 1 {
			t.Errorf("%q are left, want the last result", left)
		}
	})
}

// TestForgetBehindAReader has the log know more than the reader, as after a restart without a leader: what it has yet to read stays. A later
// reader is refused a position before which all is removed. A program that prints nothing leaves no gap.
func TestForgetBehindAReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silentOnB := func(ctx context.Context, stdin, stdout *os.File) error {
			text, err := io.ReadAll(stdin)
			if err == nil && text[0] != 'b' {
				_, err = stdout.Write(text)
			}
			return err
		}
		h := begin(t, Config{Dir: t.TempDir(), Node: "n", Run: silentOnB, Every: time.Minute}, true)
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
		if _, later := stream.RetryAfter(err); !later {
			t.Errorf("the start is opened though it was removed: %v", err)
		}
	})
}

// full is a spool on a full disk.
type full struct{ spool }

func (full) Next(string) error { return stream.Retry(0, syscall.ENOSPC) }

// TestEveryFullDisk reads the result of a minute that was cut before the disk was full.
func TestEveryFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := begin(t, Config{Node: "n", Run: count, Every: time.Minute}, true)
		h.write("a")
		time.Sleep(time.Minute)
		h.write("b")
		time.Sleep(time.Minute)
		h.tap.role.spool = full{h.tap.role.spool}
		if got, _ := h.read(nil, 1); !slices.Equal(got, []string{"a 1"}) {
			t.Errorf("%q", got)
		}
	})
}

// TestNoInput runs a program that needs all lines also where there are none.
func TestNoInput(t *testing.T) {
	h := begin(t, Config{Node: "n", Run: func(_ context.Context, _, stdout *os.File) error {
		_, err := stdout.WriteString("0\n")
		return err
	}}, true)
	h.tap.End()
	if got, _ := h.read(nil, 9); !slices.Equal(got, []string{"0", "end"}) {
		t.Errorf("%q", got)
	}
}

// TestNoProgram runs a program whose interpreter is not there. That is no program that prints nothing.
func TestNoProgram(t *testing.T) {
	h := begin(t, Config{Node: "n", Dir: t.TempDir(), Run: func(context.Context, *os.File, *os.File) error {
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

// TestAfterTheEnd writes lines when the program has got all, as a replay or a second run does. The program runs over those alone.
func TestAfterTheEnd(t *testing.T) {
	for _, every := range []time.Duration{0, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			cfg := Config{Node: "n", Dir: t.TempDir(), Run: count, Every: every}
			h := begin(t, cfg, true)
			var at stream.Position
			run := func(lines ...string) {
				t.Helper()
				h.write(lines...)
				if open, _ := h.tap.Holds(); !open {
					t.Errorf("it does not hold %q", lines)
				}
				h.tap.End()
				var got []string
				if got, at = h.read(at, 9); !slices.Equal(got, []string{fmt.Sprint(lines[0], " ", len(lines)), "end"}) {
					t.Errorf("of %q came %q", lines, got)
				}
			}
			run("a")
			run("b", "b")
			if len(h.tap.Late()) == 0 {
				t.Error("nobody is told of the late lines")
			}
			h.sink.Close()
			cfg.Tap.Block = true // a second run may cut records otherwise
			h = begin(t, cfg, false)
			end := h.tap.Ending()
			h.write("c")
			if end(); h.tap.role.over {
				t.Error("an end counts that was found before the last line came")
			}
			h.tap.End()
			if got, _ := h.read(at, 9); !slices.Equal(got, []string{"c 1", "end"}) {
				t.Errorf("after a restart: %q", got)
			}
		})
	}
}

// TestNoDescriptor writes a line while no program can be started. The line is there once, and the program starts later.
func TestNoDescriptor(t *testing.T) {
	h := begin(t, Config{Node: "n", Run: count}, true)
	var was syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &was); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 0, Max: was.Max}); err != nil {
		t.Fatal(err)
	}
	r := stream.Record{Out: stream.Out{Body: []byte("a")}}
	err := h.sink.Write(t.Context(), []stream.Record{r}, stream.Seen{})
	if restored := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &was); restored != nil {
		t.Fatal(restored)
	}
	if err != nil {
		t.Errorf("%v, though the line is written", err)
	}
	h.tap.End()
	if got, _ := h.read(nil, 9); !slices.Equal(got, []string{"a 1", "end"}) {
		t.Errorf("%q", got)
	}
}
