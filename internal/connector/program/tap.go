// Package program implements the tap that reads the standard output of a program, and restarts the program if it fails.
// It also declares the sinks that run a program. The tap starts one goroutine, which waits for the process. Closing the
// tap's reader ends the process and that goroutine.
package program

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"weir/internal/base/pipes"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// minRestartDelay and maxRestartDelay bound the exponential backoff before a failed program is restarted.
	minRestartDelay = time.Second
	maxRestartDelay = 30 * time.Second
	// minHealthyRuntime is how long a program must have run for its failure not to count towards the limit on attempts.
	minHealthyRuntime = 30 * time.Second
	// leftoverChildTimeout is how long the tap waits, after the program has exited, for leftover child processes that
	// hold its stdout open but print nothing. The timer runs only during a read.
	leftoverChildTimeout = 2 * time.Second
)

// NewTap returns a tap of the lines that a program prints. It calls runProgram for each start of the program. If that
// returns nil or a *stream.ConfigError, the tap ends. After any other error, the program is restarted with a delay of
// 1 s to 30 s. Lines that it then prints again are new records, and are not dropped as duplicates. The tap fails if the
// program fails within 30 s of its start cfg.Attempts times in a row.
//
// A program's output cannot be read again, so unacked lines are lost if the node fails. Closing the reader terminates
// the program.
func NewTap(name string, runProgram RunFunc, cfg text.Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap program: %w", err)
	}
	return &programTap{cfg: cfg, name: name, run: runProgram, isStream: true}, nil
}

// A RunFunc runs a program once, with the given stdout. Once the process has exited, the function must call
// awaitOutputRead, which blocks while the tap reads the remaining output, including that of leftover child processes. If
// those keep stdout open but print nothing for 2 s, awaitOutputRead returns true, and the function must kill them.
type RunFunc = func(ctx context.Context, stdout *os.File, awaitOutputRead func() (heldOpen bool)) error

type programTap struct {
	text.PartitionScope // The zero value means that the input is local to this node and cannot be read again.
	cfg                 text.Config
	name                string
	run                 RunFunc
	// isStream means that a restarted program continues with new lines. Any other must repeat its output; see printedText.
	isStream bool

	// accumulatingRole names a downstream whole-input role that accumulates the tap's lines, or is "" if there is none. With
	// such a role, a program that has printed anything cannot be restarted, because its lines would be counted twice.
	accumulatingRole string
	harmOfRepeats    func() connector.RepeatHarm // nil unless GuardRestarts was called
}

// GuardRestarts implements the capability of that name in connector.TapCapabilities.
func (t *programTap) GuardRestarts(harm func() connector.RepeatHarm) { t.harmOfRepeats = harm }

// roleWithSideEffects returns a role that would repeat its calls for lines that are printed again, or "".
func (t *programTap) roleWithSideEffects() string {
	if t.harmOfRepeats == nil {
		return ""
	}
	return t.harmOfRepeats().SideEffect
}

// A noRestartError ends the tap instead of a restart that may repeat side effects.
type noRestartError struct {
	cause error
	role  string
}

func (e noRestartError) Error() string {
	return fmt.Sprintf("its program failed (%v), and a restart may repeat calls of role %s, which has idempotent: false: "+
		"all lines that it printed are done; if it never prints a line again, restart it in a shell loop", e.cause, e.role)
}

// DrainsFirst makes the source finish the printed lines before it fails, so that the user knows which had their call.
func (noRestartError) DrainsFirst() {}

// An otherOutputError ends a tap whose program cannot continue its output.
type otherOutputError struct{}

func (otherOutputError) Error() string {
	return "its program was restarted after a failure, and has not printed the same lines again: " +
		"repeat the run; if the program continues with new lines, give the tap stream: true"
}

// DrainsFirst makes the source finish the lines of the first process before it fails.
func (otherOutputError) DrainsFirst() {}

func (t *programTap) Partitions(context.Context) ([]string, error) {
	return []string{t.name}, nil
}

// Open returns a reader. The program is not started until the first call to Next.
func (t *programTap) Open(ctx context.Context, partition string, pos stream.Position) (stream.Reader, error) {
	if len(pos) > 0 {
		return nil, fmt.Errorf("open tap %s: what a program printed cannot be read again from a checkpoint", partition)
	}
	src := &programSource{tap: t}
	src.ctx, src.cancel = context.WithCancel(context.WithoutCancel(ctx)) // canceled by Close
	return text.NewLiveReader(t.cfg, src), nil
}

// programSource is the text.Source that runs the program and reads its output.
type programSource struct {
	tap    *programTap
	ctx    context.Context // governs the program's processes
	cancel context.CancelFunc

	stdout        *os.File      // the read end of the process's stdout; nil if no process is running
	exited        chan struct{} // closed when the process has exited; its children may still print
	heldOpen      chan bool     // capacity 1; passes the result of awaitOutputRead to it, once all output has been read
	result        chan error    // capacity 1; the result of the RunFunc
	startedAt     time.Time
	restartDelay  time.Duration // the delay before the most recent or upcoming start
	earlyFailures int           // consecutive failures within minHealthyRuntime of the start
	consumedBytes int64

	sawOutput bool
	printed   printedText // unused for a stream
}

// Read returns the output of all processes. Unless the program is a stream, that is one text, without what they repeat.
func (s *programSource) Read(ctx context.Context, p []byte) (int, error) {
	if s.tap.isStream {
		return s.readProcess(ctx, p)
	}
	for {
		n, err := s.readProcess(ctx, p)
		switch {
		case errors.Is(err, text.ErrNextFile):
			s.printed.restart()
			continue
		case err == io.EOF && !s.printed.isCaughtUp():
			return 0, otherOutputError{}
		case err != nil:
			return 0, err
		}
		fresh, isSame := s.printed.add(p[:n])
		if !isSame {
			return 0, otherOutputError{}
		}
		if len(fresh) > 0 {
			return copy(p, fresh), nil
		}
	}
}

// readProcess reads the output of the present process, and starts one if there is none.
func (s *programSource) readProcess(ctx context.Context, p []byte) (int, error) {
	if s.stdout == nil {
		if err := s.start(ctx); err != nil {
			return 0, err
		}
	}
	for {
		// When the process exits, the goroutine in start closes s.exited, and then wakes this read with a deadline in the past.
		// Clear the deadline before checking s.exited. In the opposite order, that wake-up could be erased unnoticed.
		_ = s.stdout.SetReadDeadline(time.Time{})
		exited := wait.Poll(s.exited)
		if exited {
			_ = s.stdout.SetReadDeadline(time.Now().Add(leftoverChildTimeout))
		}
		stop := context.AfterFunc(ctx, func() { _ = s.stdout.SetReadDeadline(time.Unix(1, 0)) }) // A deadline in the past interrupts the read.
		// The tap's metrics count the time from Starved to doneWaiting as waiting for input.
		doneWaiting := stream.Starved(ctx)
		n, err := s.stdout.Read(p[:min(len(p), text.MaxReadBytes)])
		doneWaiting()
		interrupted := !stop()
		switch {
		case n > 0:
			s.sawOutput = true
			return n, nil
		case err == io.EOF:
			return 0, s.waitForExit(ctx, false)
		case interrupted:
			return 0, context.Cause(ctx)
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return 0, fmt.Errorf("read what %s prints: %w", s.tap.name, err)
		case exited && pipes.Unread(s.stdout) == 0: // The timeout may have passed although bytes are still in the pipe, so check that too.
			text.Logger(s.tap.cfg).Warn("a program has exited, but an idle child process still has its stdout open: killing the child",
				"program", s.tap.name, "after", leftoverChildTimeout, "remedy", "have the program wait for it, or send its output elsewhere")
			return 0, s.waitForExit(ctx, true)
		}
	}
}

// start waits for any restart delay, and then starts a process.
func (s *programSource) start(ctx context.Context) error {
	if s.restartDelay > 0 {
		if err := text.SleepIdle(ctx, s.restartDelay); err != nil { // The tap's metrics count this sleep as waiting for input.
			return err
		}
	}
	r, w, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("read what %s prints: %w", s.tap.name, err)
	}
	pipes.Grow(r) // Enlarge the pipe's buffer.
	s.stdout, s.startedAt = r, time.Now()
	exited := make(chan struct{})
	heldOpen := make(chan bool, 1)
	result := make(chan error, 1)
	s.exited = exited
	s.heldOpen = heldOpen
	s.result = result
	go func() { // ends when the process does, or on Close
		err := s.tap.run(s.ctx, w, func() bool {
			_ = w.Close()
			close(exited)
			_ = r.SetReadDeadline(time.Unix(1, 0)) // Wake a blocked read, so that it checks exited.
			select {
			case h := <-heldOpen:
				return h
			case <-s.ctx.Done():
				return true
			}
		})
		_ = w.Close() // in case no process was started
		result <- err
	}()
	return nil
}

// waitForExit waits for the result of a process whose output has been read completely. heldOpen says whether a child
// process still holds stdout open. It returns io.EOF if the program succeeded. If the program will be restarted, it
// returns text.ErrNextFile, so that the output of each process of a stream is like a separate file.
func (s *programSource) waitForExit(ctx context.Context, heldOpen bool) (err error) {
	select {
	case s.heldOpen <- heldOpen:
	default: // An earlier call has sent the value, and was then interrupted by its ctx.
	}
	select {
	case err = <-s.result:
	case <-ctx.Done(): // The process is still running, with its stdout closed.
		return context.Cause(ctx)
	}
	_ = s.stdout.Close() // The pipe is empty.
	s.stdout = nil
	switch _, isConfigErr := errors.AsType[*stream.ConfigError](err); {
	case err == nil:
		return io.EOF
	case isConfigErr:
		return err
	case s.sawOutput && s.tap.accumulatingRole != "":
		return fmt.Errorf("its program failed (%v), and role %s would count its lines twice if it started again: "+
			"repeat the run, with --from-start if it has a --data-dir", err, s.tap.accumulatingRole)
	case s.sawOutput && s.tap.roleWithSideEffects() != "":
		return noRestartError{err, s.tap.roleWithSideEffects()}
	case time.Since(s.startedAt) > minHealthyRuntime:
		s.restartDelay, s.earlyFailures = 0, 0
	default:
		s.earlyFailures++
	}
	if s.earlyFailures >= cmp.Or(s.tap.cfg.Attempts, stream.AttemptsDefault) {
		return fmt.Errorf("its program failed soon after its start, in attempt %d of %[1]d: %v", s.earlyFailures, err)
	}
	s.restartDelay = min(max(2*s.restartDelay, minRestartDelay), maxRestartDelay)
	text.Logger(s.tap.cfg).Warn("a tap's program has failed: restarting it", "program", s.tap.name, "after", s.restartDelay, "err", err)
	return text.ErrNextFile
}

// Endless implements text.UnboundedSource. It reports true because the program may never end, like tail -F.
func (s *programSource) Endless() bool { return true }

// Consume counts the bytes p of the next record. It returns no position, because the output cannot be read again.
func (s *programSource) Consume(p []byte) stream.Position {
	s.consumedBytes += int64(len(p))
	return nil
}

// Location returns the name of the input for messages, and the offset of its first unconsumed byte.
func (s *programSource) Location() (string, int64) {
	return "what " + s.tap.name + " prints", s.consumedBytes
}

// Close terminates the process and waits for it.
func (s *programSource) Close() error {
	s.cancel()
	if s.stdout != nil {
		<-s.result
		_ = s.stdout.Close() // Any remaining output is discarded.
		s.stdout = nil
	}
	return nil
}
