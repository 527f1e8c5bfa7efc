package write

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"

	"weir/internal/connector/store"
	"weir/stream"
)

// ReaderGone says that the reader of the output has ended, as `head` does. That ends the run and is no fault (exit
// 141). Go ends a process that writes to a closed standard output by SIGPIPE. It gets this error only where that
// signal is handled (os/signal.Notify; not Ignore, which programs started later inherit).
type ReaderGone struct{ Name string }

func (e *ReaderGone) Error() string { return "nobody reads " + e.Name + " any more" }

// Unwrap returns a *stream.ConfigError: no retry brings the reader back, and the record is not at fault.
func (e *ReaderGone) Unwrap() error { return &stream.ConfigError{Err: syscall.EPIPE} }

// ExitCode is what a shell shows of a program that SIGPIPE ended: 128 and the signal's 13.
func (e *ReaderGone) ExitCode() int { return 141 }

// Writer is a sink that writes to w; errors call it name. Write returns nil when w has taken the records, which need not be durable. It
// blocks while w does, whatever its context. Close leaves w open. A write that fails is a *DiskError with a
// *stream.ConfigError in it, so the run stops.
func Writer(w io.Writer, name string) stream.Sink { return &writer{w: w, name: name} }

// writer is the sink of anything that is no regular file.
type writer struct {
	store.NoDedup
	w      io.Writer
	name   string
	closer io.Closer // w, where it is ours to close; or nil
	buf    []byte
	broken error // the first failure; it is final, since w may have taken a part of that write
}

func (s *writer) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	if s.broken != nil {
		return s.broken
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var err error
	for i := 0; i < len(rs) && err == nil; i++ { // as many records at once as fit the buffer
		s.buf = AppendText(s.buf, &rs[i])
		if len(s.buf) >= WriteBatchBytes || i == len(rs)-1 {
			_, err = s.w.Write(s.buf)
			s.buf = s.buf[:0]
		}
	}
	if cap(s.buf) > MaxRetainedBufferBytes {
		s.buf = nil
	}
	switch {
	case errors.Is(err, syscall.EPIPE), errors.Is(err, io.ErrClosedPipe):
		s.broken = &ReaderGone{Name: s.name}
	case err != nil:
		disk := newDiskError(s.name, err)
		disk.Err = &stream.ConfigError{Err: disk.Err} // It is wrapped, so that the exit code stays that of the DiskError.
		s.broken = disk
	}
	return s.broken
}

func (s *writer) Close() error {
	if s.closer == nil {
		return nil
	}
	if err := s.closer.Close(); err != nil {
		return fmt.Errorf("close %s: %w", s.name, err)
	}
	return nil
}
