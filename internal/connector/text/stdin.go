package text

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
	"weir/node/pipes"
	"weir/stream"
)

// Stdin is a tap that reads r once. It cannot be read again: what was not acked when the process ends is lost. A block ends
// with the last whole line that there is, so no line waits for others.
//
// Where r is an *os.File (a pipe, a terminal, a socket, a file), Next ends when its context
// does, at once. The Read of any other reader is waited for. The tap never closes r.
func Stdin(r io.Reader, cfg Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap stdin: %w", err)
	}
	return &stdinTap{cfg: cfg, r: r}, nil
}

type stdinTap struct {
	PartitionScope
	cfg Config
	r   io.Reader
	src *stdin // of the last Open; nil: there was none
}

func (t *stdinTap) Partitions(context.Context) ([]string, error) {
	return []string{"stdin"}, nil
}

// Open starts reading. There is one standard input: it is opened once.
func (t *stdinTap) Open(_ context.Context, partition string, at stream.Position) (stream.Reader, error) {
	if partition != "stdin" {
		return nil, fmt.Errorf("open tap stdin: it has no partition %s", partition)
	}
	if len(at) > 0 {
		return nil, fmt.Errorf("open tap %s: standard input cannot be read again from a mark", partition)
	}
	if t.src != nil && t.src.had > 0 {
		return nil, errors.New("the tap has started again, but standard input cannot be read again: run the pipeline once more")
	}
	t.src = newStdin(t.r, t.cfg)
	return NewLiveReader(t.cfg, t.src), nil
}

// stdin is the source of standard input.
type stdin struct {
	r     io.Reader
	file  *os.File   // r, where it is a file
	taken int64      // bytes
	had   int64      // bytes that were read, if only half a line
	err   error      // of the last read: a socket tells of it only once
	plan  func() int // returns the size that blocks grow to; nil: they grow slowly
}

const (
	// MaxReadBytes is the most that is taken of a pipe at once, in bytes: a block. Its rest is better off in the pipe, where the next block grows.
	MaxReadBytes = DefaultMaxBlockBytes
	// gatherFor is how long a block of a planned size waits for a writer that was ahead of the tap: a pipe holds less than such a block,
	// and its writer needs a core to fill it again.
	gatherFor = 20 * time.Millisecond
)

// newStdin returns the source of r. With Workers, its blocks grow as those of a file do. Of a pipe only what has come so far tells the size.
func newStdin(r io.Reader, cfg Config) *stdin {
	pipes.Grow(r)
	s := &stdin{r: r}
	s.file, _ = r.(*os.File)
	if s.file == nil || !cfg.Block || cfg.Workers <= 0 {
		return s
	}
	size := RemainingBytes(s.file)
	s.plan = func() int {
		if size > 0 {
			return cfg.plan(size)
		}
		return max(cfg.plan(s.had), int(min(s.taken/readShare, int64(cfg.plan(math.MaxInt64)))))
	}
	return s
}

// RemainingBytes is how many bytes f has behind its place; 0 unless it is a regular file.
func RemainingBytes(f *os.File) int64 {
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return 0
	}
	at, _ := f.Seek(0, io.SeekCurrent) // a regular file has a place
	return info.Size() - at
}

func (s *stdin) Read(ctx context.Context, p []byte) (int, error) {
	defer stream.Starved(ctx)()
	n, err := s.readOnce(ctx, p)
	if s.plan == nil || n < MinReadBytes || n == len(p) {
		return n, err
	}
	ctx, cancel := context.WithTimeout(ctx, gatherFor)
	defer cancel()
	for more := n; more > 0 && n < len(p); n += more {
		more, _ = s.readOnce(ctx, p[n:]) // the next read repeats an error or EOF
	}
	return n, nil
}

func (s *stdin) readOnce(ctx context.Context, p []byte) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	if s.file != nil {
		if err := WaitReadable(ctx, s.file); err != nil {
			return 0, fmt.Errorf("read stdin: %w", err)
		}
	}
	n, err := s.r.Read(p[:min(len(p), MaxReadBytes)])
	s.err = err
	if n > 0 {
		s.had += int64(n)
		return n, nil // the next read repeats an error or EOF
	}
	return 0, err
}

// Consume has no mark to give.
func (s *stdin) Consume(p []byte) stream.Position {
	s.taken += int64(len(p))
	return nil
}

func (s *stdin) Location() (string, int64) { return "stdin", s.taken }

func (s *stdin) Close() error { return nil }

// WaitReadable returns when f has something to read or has ended, or with ctx's cause. It
// waits with poll(2) and not in read(2), which nothing interrupts for the pipes and terminals
// that other programs give us: those block, and making them non-blocking would change them
// for the others too. One thread of the system waits with it.
func WaitReadable(ctx context.Context, f *os.File) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	alarm, ring, free, err := platform.NewWakeupFD()
	if err != nil {
		return err
	}
	defer free()
	woken := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(woken)
		ring()
	})
	var pollErr error
	err = conn.Control(func(fd uintptr) {
		for {
			if pollErr = platform.AwaitReadable(fd, alarm); !errors.Is(pollErr, unix.EINTR) {
				return
			}
		}
	})
	if !stop() {
		<-woken // before alarm is closed and its number another file's
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return errors.Join(err, pollErr)
}

// BlockMax is the most bytes of a block, where that may be above the limit of records; else 0.
func (t *stdinTap) BlockMax() int { return OversizedBlockLimit(t.cfg) }
