package worker

import (
	"errors"
	"io"
	"os"

	"weir/internal/health"
	"weir/node/pipes"
)

// watchedInput is a program's standard input, of which we keep both ends. What is left in it afterwards proves whether the program has
// read anything. Only roles with one attempt need that.
type watchedInput struct {
	*os.File // This end is written.
	readEnd  *os.File
	written  int
	done     chan struct{}
}

// startWatched is start for a process that gets records.
func (p *program) startWatched(cmd *process) error {
	in, ok := cmd.Stdin.(io.WriterTo)
	if !ok || p.attempts > 1 {
		return p.start(cmd)
	}
	r, w, err := os.Pipe()
	if err != nil {
		return p.startError(err)
	}
	cmd.Stdin = r
	if err := p.start(cmd); err != nil {
		_ = errors.Join(r.Close(), w.Close()) // Nothing was written.
		return err
	}
	cmd.input = &watchedInput{File: w, readEnd: r, done: make(chan struct{})}
	go func() { // The end of the process ends it, and wait waits for it.
		defer close(cmd.input.done)
		defer w.Close()
		_, _ = in.WriteTo(cmd.input) // A program need not read all.
	}()
	return nil
}

func (in *watchedInput) Write(p []byte) (int, error) {
	n, err := in.File.Write(p)
	in.written += n
	return n, err
}

// end closes the pipe, and reports whether any of it may have been read.
func (in *watchedInput) end() bool {
	defer in.readEnd.Close()
	_ = in.Close() // The writer may have closed it.
	<-in.done
	return pipes.Unread(in.readEnd) != in.written
}

// failure returns the error for the records of a process that has ended with err.
func (cmd *process) failure(err error) error {
	if cmd.begun && health.IsLocal(err) {
		return health.MarkWorkStarted(err)
	}
	return err
}
