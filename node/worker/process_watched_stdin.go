package worker

import (
	"errors"
	"io"
	"os"

	"weir/internal/health"
	"weir/node/pipes"
)

// watchedPipe is a program's stdin pipe, of which we keep both ends open. After the process has exited, the bytes left
// in the pipe prove whether it read anything.
//
// Only roles with a single attempt need this, because their records must be processed at most once. If a program fails
// for a reason that is local to this node and has read nothing, another node may still take the record.
type watchedPipe struct {
	*os.File // the write end
	readEnd  *os.File
	written  int           // bytes; valid once done is closed
	done     chan struct{} // closed when the writing goroutine exits
}

// startWithWatchedStdin starts a process that receives records. If records have a single attempt, it connects stdin
// through a watchedPipe.
func (p *program) startWithWatchedStdin(cmd *process) error {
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
		_ = errors.Join(r.Close(), w.Close()) // nothing was written
		return err
	}
	cmd.watchedStdin = &watchedPipe{File: w, readEnd: r, done: make(chan struct{})}
	go func() { // program.wait stops and awaits this goroutine after the process exits
		defer close(cmd.watchedStdin.done)
		defer w.Close()
		_, _ = in.WriteTo(cmd.watchedStdin) // a program does not have to read everything
	}()
	return nil
}

func (in *watchedPipe) Write(p []byte) (int, error) {
	n, err := in.File.Write(p)
	in.written += n
	return n, err
}

// closeAndCheckRead closes the pipe, and reports whether the program may have read any of it.
func (in *watchedPipe) closeAndCheckRead() bool {
	defer in.readEnd.Close()
	_ = in.Close() // the writer may have closed it already
	<-in.done
	return pipes.Unread(in.readEnd) != in.written
}

// markIfStarted returns the error for the records of a process that failed with err. If the failure is local to this
// node but work may have started, the error is marked so that no other node runs the records again.
func (cmd *process) markIfStarted(err error) error {
	if cmd.mayHaveStartedWork && health.IsLocal(err) {
		return health.MarkWorkStarted(err)
	}
	return err
}
