package text

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/base/pipes"
	"weir/internal/connector/taptest"
	"weir/internal/tier"
	"weir/stream"
)

func openStdin(t *testing.T, in io.Reader, cfg Config) stream.Reader {
	t.Helper()
	tp, err := Stdin(in, cfg)
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// A block holds what one read returned, up to the last newline. The remainder starts the next block.
func TestStdinBlockEndsAtLastNewline(t *testing.T) {
	in, w := taptest.BlockingPipe(t)
	r := openStdin(t, in, Config{Block: true})
	for _, step := range []struct{ write, want string }{
		{"one\n", "one"},
		{"two\nthree\nfo", "two\nthree"},
		{"ur\n\nfi", "four\n"},
		{"ve", ""},
		{" and more\n", "five and more"},
		{"last", ""},
	} {
		if _, err := io.WriteString(w, step.write); err != nil {
			t.Fatal(err)
		}
		if step.want == "" {
			continue
		}
		o, _, err := r.Next(t.Context())
		if err != nil || string(o.Body) != step.want {
			t.Errorf("after %q: got %q, %v; want %q", step.write, o.Body, err, step.want)
		}
	}
	_ = w.Close()
	o, m, err := r.Next(t.Context())
	if err != nil || string(o.Body) != "last" || m != nil {
		t.Errorf("at the end: %q, mark %x, %v", o.Body, m, err)
	}
	if _, _, err := r.Next(t.Context()); err != io.EOF {
		t.Errorf("after the end: %v", err)
	}
}

// Lines that were written separately but are all available form one block. A block is still limited to a fraction of
// the preceding input, so that a short list gives work to all processes.
func TestStdinBatchesAvailableLines(t *testing.T) {
	in, w := taptest.BlockingPipe(t)
	r := openStdin(t, in, Config{Block: true})
	line := strings.Repeat("x", 1023) + "\n"
	pipes.GrowTo(w, pipes.Size) // The tap does not grow the pipe if this user's other processes have used up the quota.
	fd := int(w.Fd())
	if err := syscall.SetNonblock(fd, true); err != nil {
		t.Fatal(err)
	}
	for range 600 { // more than an ordinary pipe holds
		if _, err := syscall.Write(fd, []byte(line)); err == syscall.EAGAIN {
			tier.Missing(t, "a kernel that lets a pipe grow")
		} else if err != nil {
			t.Fatal(err)
		}
	}
	_ = w.Close()
	bodies, _, err := taptest.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	before := 0
	for _, b := range bodies {
		if size := len(b) + 1; size > max(len(line), before/liveGrowthDivisor) {
			t.Errorf("a block of %d bytes after %d", size, before)
		}
		before += len(b) + 1
	}
	if before != 600<<10 || len(bodies) > 60 {
		t.Errorf("%d bytes in %d blocks", before, len(bodies))
	}
}

func TestStdinSplitsLines(t *testing.T) {
	in, w := taptest.BlockingPipe(t)
	r := openStdin(t, in, Config{})
	_, _ = io.WriteString(w, "a\n\nb")
	_ = w.Close()
	bodies, _, err := taptest.ReadAll(r)
	if got := fmt.Sprintf("%q", bodies); err != nil || got != `["a" "" "b"]` {
		t.Errorf("got %s, %v", got, err)
	}
}

// For every kind of standard input, Next returns when its context is done, and data that arrives later is not lost.
func TestStdinIsInterrupted(t *testing.T) {
	socket := func(t *testing.T) (r, w *os.File) {
		fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
		if err != nil {
			t.Fatal(err)
		}
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
		r, w = os.NewFile(uintptr(fds[0]), "r"), os.NewFile(uintptr(fds[1]), "w")
		t.Cleanup(func() { _, _ = r.Close(), w.Close() })
		return r, w
	}
	nonBlockingPipe := func(t *testing.T) (r, w *os.File) {
		r, w, err := os.Pipe() // The Go runtime makes this pipe non-blocking.
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _, _ = r.Close(), w.Close() })
		return r, w
	}
	for _, tc := range []struct {
		name string
		open func(*testing.T) (r, w *os.File)
	}{{"pipe", taptest.BlockingPipe}, {"socket", socket}, {"non-blocking pipe", nonBlockingPipe}} {
		t.Run(tc.name, func(t *testing.T) {
			in, w := tc.open(t)
			r := openStdin(t, in, Config{Block: true})
			cause := errors.New("why")
			for range 3 {
				ctx, cancel := context.WithTimeoutCause(t.Context(), 10*time.Millisecond, cause)
				if _, _, err := r.Next(ctx); !errors.Is(err, cause) {
					t.Errorf("error %v, want %v", err, cause)
				}
				cancel()
			}
			_, _ = io.WriteString(w, "later\n")
			o, _, err := r.Next(t.Context())
			if err != nil || string(o.Body) != "later" {
				t.Errorf("then %q, %v", o.Body, err)
			}
		})
	}
}

func TestStdinReadsFilesAndReaders(t *testing.T) {
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	regular, err := os.Open(taptest.WriteFile(t, t.TempDir(), "f", "from a file\n"))
	if err != nil {
		t.Fatal(err)
	}
	defer regular.Close()
	for _, tc := range []struct {
		name string
		in   io.Reader
		want string
	}{
		{"/dev/null", null, `[]`},
		{"a file", regular, `["from a file"]`},
		{"memory", bytes.NewBufferString("a\nb"), `["a" "b"]`},
	} {
		bodies, _, err := taptest.ReadAll(openStdin(t, tc.in, Config{}))
		if got := fmt.Sprintf("%q", bodies); err != nil || got != tc.want {
			t.Errorf("%s: got %s, %v; want %s", tc.name, got, err, tc.want)
		}
	}
}

func TestStdinRejectsPosition(t *testing.T) {
	tp, err := Stdin(strings.NewReader("a\n"), Config{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = taptest.Open(t, tp, stream.Position{1})
	if want := "open tap stdin: standard input cannot be read again from a checkpoint"; taptest.ErrorMessage(err) != want {
		t.Errorf("error %q, want %q", taptest.ErrorMessage(err), want)
	}
}

// The tap restarts after it has read half a line. The other half must not be mistaken for a line.
func TestStdinIsOpenedOnce(t *testing.T) {
	tp, err := Stdin(io.MultiReader(strings.NewReader("12"), iotest.ErrReader(errors.New("interrupted")), strings.NewReader("34\n")), Config{})
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, nil)
	if err != nil {
		t.Fatal(err)
	}
	if out, _, err := r.Next(t.Context()); err == nil {
		t.Fatalf("half a line is a record: %q", out.Body)
	}
	if _, err := taptest.Open(t, tp, nil); !strings.Contains(taptest.ErrorMessage(err), "cannot be read again") {
		t.Errorf("the second start has the error %q", taptest.ErrorMessage(err))
	}
}
