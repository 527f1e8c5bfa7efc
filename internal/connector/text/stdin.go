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

	"weir/internal/base/pipes"
	"weir/internal/base/platform"
	"weir/stream"
)

// Stdin returns a tap that reads r once. The input cannot be read again, so records that are not acked when the process
// ends are lost. A block ends with the last complete line that has arrived, so no line waits for later ones.
//
// If r is an *os.File (a pipe, terminal, socket or file), Next returns as soon as its context is done. With any other
// reader, Next waits for Read to return. The tap never closes r.
func Stdin(r io.Reader, cfg Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap stdin: %w", err)
	}
	return &stdinTap{cfg: cfg, r: r}, nil
}

type stdinTap struct {
	PartitionScope // tells which nodes can read the input; the zero value means only this node, and only once
	cfg            Config
	r              io.Reader
	src            *stdinSource // created by the last Open; nil before the first
}

func (t *stdinTap) Partitions(context.Context) ([]string, error) {
	return []string{"stdin"}, nil
}

// Open starts reading. It fails if an earlier reader has already read from the input.
func (t *stdinTap) Open(_ context.Context, partition string, pos stream.Position) (stream.Reader, error) {
	if partition != "stdin" {
		return nil, fmt.Errorf("open tap stdin: it has no partition %s", partition)
	}
	if len(pos) > 0 {
		return nil, fmt.Errorf("open tap %s: standard input cannot be read again from a checkpoint", partition)
	}
	if t.src != nil && t.src.readBytes > 0 {
		return nil, errors.New("the tap has started again, but standard input cannot be read again: run the pipeline once more")
	}
	if script, isScript := t.r.(ScriptInput); isScript {
		t.src = newStdinSource(script.File, t.cfg)
		return newScriptReader(t.cfg, t.src, script.Marker), nil
	}
	t.src = newStdinSource(t.r, t.cfg)
	return NewLiveReader(t.cfg, t.src), nil // splits input that cannot be read again into records
}

// stdinSource implements Source, the stream of bytes that a reader splits into records, for standard input.
type stdinSource struct {
	r             io.Reader
	file          *os.File // r, if r is a file
	consumedBytes int64    // bytes that are part of records
	readBytes     int64    // bytes read, including an incomplete line
	err           error    // the error of the last read; stored because a socket reports it only once
	// targetBlockBytes returns the target size of a block. That depends on the size of the input, and on Config.Workers, the
	// number of handlers that process the blocks concurrently. Blocks start small and reach the target quickly. If the function
	// is nil, there is no target, and blocks grow slowly.
	targetBlockBytes func() int
}

const (
	// MaxReadBytes limits one read from a pipe to the size of one block. Any further data stays in the pipe, where more can
	// join it before the next block is read.
	MaxReadBytes = DefaultMaxBlockBytes
	// blockFillTimeout is how long Read waits for more data to reach the target block size, if the writer is faster than
	// the tap. A pipe holds less than such a block, and the writer needs CPU time to refill it.
	blockFillTimeout = 20 * time.Millisecond
)

// newStdinSource returns a source that reads r. If cfg.Workers is set, the target block size grows with the size of the
// input. The total size of a pipe is unknown, so the bytes read so far stand in for it.
func newStdinSource(r io.Reader, cfg Config) *stdinSource {
	pipes.Grow(r) // Enlarge the kernel's buffer if r is a pipe.
	s := &stdinSource{r: r}
	s.file, _ = r.(*os.File)
	if s.file == nil || !cfg.Block || cfg.Workers <= 0 {
		return s
	}
	size := RemainingBytes(s.file)
	s.targetBlockBytes = func() int {
		if size > 0 {
			return cfg.planBlockBytes(size)
		}
		// The size of a pipe's input is unknown, so take the larger of two estimates. One is the target for a file as long as the
		// input so far. The other is an eighth (liveGrowthDivisor) of the consumed bytes, but at most the target for a huge file.
		return max(cfg.planBlockBytes(s.readBytes), int(min(s.consumedBytes/liveGrowthDivisor, int64(cfg.planBlockBytes(math.MaxInt64)))))
	}
	return s
}

// RemainingBytes returns how many bytes of f lie after its current offset, or 0 if f is not a regular file.
func RemainingBytes(f *os.File) int64 {
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return 0
	}
	offset, _ := f.Seek(0, io.SeekCurrent) // Seek cannot fail on a regular file.
	return info.Size() - offset
}

// Read implements Source. If the first read returns at least MinReadBytes, the default capacity of a pipe, the writer is
// evidently faster than the tap. Read then keeps filling p for up to blockFillTimeout.
func (s *stdinSource) Read(ctx context.Context, p []byte) (int, error) {
	defer stream.Starved(ctx)() // Count the time in Read as idle in the tap's metrics.
	n, err := s.readOnce(ctx, p)
	if s.targetBlockBytes == nil || n < MinReadBytes || n == len(p) {
		return n, err
	}
	ctx, cancel := context.WithTimeout(ctx, blockFillTimeout)
	defer cancel()
	for more := n; more > 0 && n < len(p); n += more {
		more, _ = s.readOnce(ctx, p[n:]) // The next Read returns the stored error or EOF.
	}
	return n, nil
}

func (s *stdinSource) readOnce(ctx context.Context, p []byte) (int, error) {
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
		s.readBytes += int64(n)
		return n, nil // The next call returns the stored error or EOF.
	}
	return 0, err
}

// Consume implements Source. It notes that the bytes p have become a record. It returns no position, because standard
// input cannot be resumed.
func (s *stdinSource) Consume(p []byte) stream.Position {
	s.consumedBytes += int64(len(p))
	return nil
}

func (s *stdinSource) Location() (string, int64) { return "stdin", s.consumedBytes }

func (s *stdinSource) Close() error { return nil }

// WaitReadable blocks until f has data or has reached its end, or returns the cause of ctx once that is done. It
// occupies one OS thread while it waits.
//
// It waits in poll(2), because nothing can interrupt a read(2) on the blocking pipes and terminals that we inherit from
// other programs. Making these non-blocking is not an option, since the other programs would see that change too.
func WaitReadable(ctx context.Context, f *os.File) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	wakeFD, wake, release, err := platform.NewWakeupFD()
	if err != nil {
		return err
	}
	defer release()
	woken := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(woken)
		wake()
	})
	var pollErr error
	err = conn.Control(func(fd uintptr) {
		for {
			if pollErr = platform.AwaitReadable(fd, wakeFD); !errors.Is(pollErr, unix.EINTR) {
				return
			}
		}
	})
	if !stop() {
		<-woken // Let wake finish before wakeFD is closed and its number is reused.
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return errors.Join(err, pollErr)
}

// BlockMax returns the maximum size of a block if the tap's blocks may be larger than the setting "record-max", which
// normally limits every record. It returns 0 if "record-max" applies.
func (t *stdinTap) BlockMax() int { return OversizedBlockLimit(t.cfg) }
