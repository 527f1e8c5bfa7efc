package write

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"

	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/store"
	"weir/stream"
)

// BrokenPipeError reports that the process reading the output has exited, as `head` does. It ends the run with
// exit code 141 and does not count as a failure.
//
// By default, Go kills a process with SIGPIPE when it writes to a closed standard output. The process sees this error
// only if it handles the signal. Use signal.Notify for that, not signal.Ignore, which child processes would inherit.
type BrokenPipeError struct{ Name string }

func (e *BrokenPipeError) Error() string { return "the reader of " + e.Name + " has closed it" }

// Unwrap returns a *stream.ConfigError. Although no setting is wrong, that is the type of error that stops the run without
// retries or dead letters. No retry brings the reader back, and the record is not at fault.
func (e *BrokenPipeError) Unwrap() error { return &stream.ConfigError{Err: syscall.EPIPE} }

// ExitCode returns what a shell reports for a program that was killed by SIGPIPE: 128 plus the signal number 13.
func (e *BrokenPipeError) ExitCode() int { return 141 }

// Writer returns a sink that writes records as lines to w. Error messages refer to w by name.
//
// The sink's Write returns nil once w has accepted the records, which need not be durable. It blocks for as long as w
// does, regardless of its context. A failed write stops the run. Its error is a *BrokenPipeError, or else a *DiskError,
// the type for any output that cannot be written. Both wrap a *stream.ConfigError. Close leaves w open.
func Writer(w io.Writer, name string) stream.Sink { return &writerSink{w: w, name: name} }

// writerSink is the sink for outputs that are not regular files, such as pipes and terminals. Nothing can be synced or
// truncated there, so the sink keeps no journal. It stores no dedup set either (NoDedup), so after a restart it writes
// redelivered records again.
type writerSink struct {
	store.NoDedup
	w        io.Writer
	name     string
	closer   io.Closer // w if the sink must close it, otherwise nil
	buf      []byte
	fatalErr error // the first write error; it is final, because w may have accepted part of that write
}

func (s *writerSink) Write(ctx context.Context, records []stream.Record, _ stream.Seen) error {
	if s.fatalErr != nil {
		return s.fatalErr
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var err error
	for i := 0; i < len(records) && err == nil; i++ { // Batch the records into writes of about WriteBatchBytes.
		s.buf = textformat.AppendText(s.buf, &records[i])
		if len(s.buf) >= WriteBatchBytes || i == len(records)-1 {
			_, err = s.w.Write(s.buf)
			s.buf = s.buf[:0]
		}
	}
	if cap(s.buf) > MaxRetainedBufferBytes {
		s.buf = nil
	}
	switch {
	case errors.Is(err, syscall.EPIPE), errors.Is(err, io.ErrClosedPipe):
		s.fatalErr = &BrokenPipeError{Name: s.name}
	case err != nil:
		diskErr := diskio.NewDiskError(s.name, err)
		// A ConfigError stops the run without retries. It goes inside the DiskError, so that the DiskError's exit code applies.
		diskErr.Err = &stream.ConfigError{Err: diskErr.Err}
		s.fatalErr = diskErr
	}
	return s.fatalErr
}

func (s *writerSink) Close() error {
	if s.closer == nil {
		return nil
	}
	if err := s.closer.Close(); err != nil {
		return fmt.Errorf("close %s: %w", s.name, err)
	}
	return nil
}
