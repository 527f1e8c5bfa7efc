// Package program is the tap that reads what a program prints, and restarts the program when it fails. One goroutine waits for the
// process, and Close of the reader ends both.
package program

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector/text"
	"weir/node/pipes"
	"weir/stream"
)

const (
	// restartMin and restartMax bound the pause before a program that failed is restarted.
	restartMin = time.Second
	restartMax = 30 * time.Second
	// programSoon is how long a program must have run for its failure not to count as an attempt.
	programSoon = 30 * time.Second
	// programRest is how long what a program left behind may hold its output without printing, while somebody reads.
	programRest = 2 * time.Second
)

// NewTap returns a tap of the lines that a program prints. One goroutine calls run, which runs the program once. If run
// returns nil or a *stream.ConfigError, the tap has ended. After any other error the program starts again, after 1 s
// to 30 s, and what it prints then are new records. If it fails within 30 s of its start cfg.Attempts times in a row, the tap fails.
//
// A program cannot be read again: lines that nobody had acked are lost with the node. Close of the reader ends the
// program.
//
// When its process has ended, run calls rest and waits for it. Meanwhile the tap reads what processes print that the
// program left behind. If they still hold stdout and print nothing for 2 s, rest returns true, and run kills them.
func NewTap(name string, run RunFunc, cfg text.Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap program: %w", err)
	}
	return &programTap{cfg: cfg, name: name, run: run}, nil
}

// RunFunc runs a program once.
type RunFunc = func(ctx context.Context, stdout *os.File, rest func() (held bool)) error

type programTap struct {
	text.PartitionScope
	cfg  text.Config
	name string
	run  RunFunc

	countedBy string // the whole role that has its lines; "" = none
}

func (t *programTap) Partitions(context.Context) ([]string, error) {
	return []string{t.name}, nil
}

// Open readies the program; the first Next starts it.
func (t *programTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	if len(at) > 0 {
		return nil, fmt.Errorf("open tap %s: what a program printed cannot be read again from a mark", partition)
	}
	src := &program{tap: t}
	src.ctx, src.cancel = context.WithCancel(context.WithoutCancel(ctx)) // until Close
	return text.NewLiveReader(t.cfg, src), nil
}

// program is the source of a program.
type program struct {
	tap    *programTap
	ctx    context.Context // of its processes
	cancel context.CancelFunc

	out    *os.File      // what the process prints; nil: none was started
	exited chan struct{} // closed when the process has ended, and others may still print
	held   chan bool     // of length 1: tells, once the output is read, whether a child still holds it open
	result chan error    // of length 1: why the process ended
	began  time.Time
	pause  time.Duration // the last one before a start
	fails  int           // in a row, each soon after its start
	taken  int64         // bytes

	printed bool // Some output was read.
}

func (s *program) Read(ctx context.Context, p []byte) (int, error) {
	if s.out == nil {
		if err := s.start(ctx); err != nil {
			return 0, err
		}
	}
	for {
		_ = s.out.SetReadDeadline(time.Time{}) // before the look at exited, whose closer sets one
		exited := wait.Poll(s.exited)
		if exited {
			_ = s.out.SetReadDeadline(time.Now().Add(programRest))
		}
		stop := context.AfterFunc(ctx, func() { _ = s.out.SetReadDeadline(time.Unix(1, 0)) })
		fed := stream.Starved(ctx)
		n, err := s.out.Read(p[:min(len(p), text.MaxReadBytes)])
		fed()
		interrupted := !stop()
		switch {
		case n > 0:
			s.printed = true
			return n, nil
		case err == io.EOF:
			return 0, s.over(ctx, false)
		case interrupted:
			return 0, context.Cause(ctx)
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return 0, fmt.Errorf("read what %s prints: %w", s.tap.name, err)
		case exited && pipes.Unread(s.out) == 0: // a deadline alone says nothing of what is there
			text.Logger(s.tap.cfg).Warn("a program has ended, and something it started holds its output and prints nothing: it is killed",
				"program", s.tap.name, "after", programRest, "remedy", "have the program wait for it, or send its output elsewhere")
			return 0, s.over(ctx, true)
		}
	}
}

// start starts a process, when its time has come.
func (s *program) start(ctx context.Context) error {
	if s.pause > 0 {
		if err := text.SleepIdle(ctx, s.pause); err != nil {
			return err
		}
	}
	r, w, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("read what %s prints: %w", s.tap.name, err)
	}
	pipes.Grow(r)
	s.out, s.began = r, time.Now()
	exited := make(chan struct{})
	held := make(chan bool, 1)
	result := make(chan error, 1)
	s.exited = exited
	s.held = held
	s.result = result
	go func() { // ended by the process's end, or by close
		err := s.tap.run(s.ctx, w, func() bool {
			_ = w.Close()
			close(exited)
			_ = r.SetReadDeadline(time.Unix(1, 0)) // a read that waits looks at exited
			select {
			case h := <-held:
				return h
			case <-s.ctx.Done():
				return true
			}
		})
		_ = w.Close() // where no process was started
		result <- err
	}()
	return nil
}

// over waits for a process whose output is read. It returns text.ErrNextFile if the program is to be restarted.
func (s *program) over(ctx context.Context, held bool) (err error) {
	select {
	case s.held <- held:
	default: // it was said before ctx ended the last call
	}
	select {
	case err = <-s.result:
	case <-ctx.Done(): // the process continues without its output
		return context.Cause(ctx)
	}
	_ = s.out.Close() // it was read
	s.out = nil
	switch _, config := errors.AsType[*stream.ConfigError](err); {
	case err == nil:
		return io.EOF
	case config:
		return err
	case s.printed && s.tap.countedBy != "":
		return fmt.Errorf("its program failed (%v), and role %s would count its lines twice if it started again: "+
			"repeat the run, with --from-start if it has a --data-dir", err, s.tap.countedBy)
	case time.Since(s.began) > programSoon:
		s.pause, s.fails = 0, 0
	default:
		s.fails++
	}
	if s.fails >= cmp.Or(s.tap.cfg.Attempts, stream.AttemptsDefault) {
		return fmt.Errorf("its program failed soon after its start, in attempt %d of %[1]d: %v", s.fails, err)
	}
	s.pause = min(max(2*s.pause, restartMin), restartMax)
	text.Logger(s.tap.cfg).Warn("a program that is read has failed: it is started again", "program", s.tap.name, "after", s.pause, "err", err)
	return text.ErrNextFile
}

// Endless implements text.UnboundedSource, since the program may be one such as tail -F.
func (s *program) Endless() bool { return true }

func (s *program) Consume(p []byte) stream.Position {
	s.taken += int64(len(p))
	return nil
}

func (s *program) Location() (string, int64) { return "what " + s.tap.name + " prints", s.taken }

// Close ends the process and waits for it.
func (s *program) Close() error {
	s.cancel()
	if s.out != nil {
		<-s.result
		_ = s.out.Close() // nobody reads on
		s.out = nil
	}
	return nil
}
