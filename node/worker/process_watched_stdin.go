package worker

import (
	"errors"
	"io"
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"weir/internal/base/pipereader"
	"weir/internal/failure/health"
	"weir/node/pipes"
)

// watchedPipe is a program's stdin pipe, of which we keep both ends open. After the process has exited, the bytes left
// in the pipe prove how much it has read.
//
// A record that a long-running process has not read uses no attempt. Roles with a single attempt need the proof in every
// mode, because their records must be processed at most once. If a program fails for a reason that is local to this
// node and has read nothing, another node may still take the record.
type watchedPipe struct {
	*os.File // the write end
	readEnd  *os.File
	written  atomic.Int64  // bytes
	done     chan struct{} // closed when the writing goroutine exits
}

// startWithWatchedStdin starts a process that receives records. If the process is pooled or needs it, or records
// have a single attempt, it connects stdin through a watchedPipe.
func (p *program) startWithWatchedStdin(cmd *process) error {
	in, ok := cmd.Stdin.(io.WriterTo)
	if isWatched := cmd.isPooled || cmd.needsWatchedStdin || p.attempts <= 1; !ok || !isWatched {
		return p.start(cmd)
	}
	r, w, err := pipereader.StdinPipe()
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
	in.written.Add(int64(n))
	return n, err
}

// tryWrite writes as much of p as the pipe accepts without blocking, and returns the number of bytes.
func (in *watchedPipe) tryWrite(p []byte) (n int) {
	if conn, err := in.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) { n, _ = unix.Write(int(fd), p) }) // after any error, nothing is written
	}
	n = max(n, 0)
	in.written.Add(int64(n))
	return n
}

// unreadBytes returns how many bytes are in the pipe.
func (in *watchedPipe) unreadBytes() int { return pipes.Unread(in.readEnd) }

// closeAndCountRead closes the pipe, and returns how many bytes the program has read.
func (in *watchedPipe) closeAndCountRead() int64 {
	defer in.readEnd.Close()
	_ = in.Close() // the writer may have closed it already
	<-in.done
	return in.written.Load() - int64(in.unreadBytes())
}

// markIfStarted returns the error for the records of a process that failed with err. If the failure is local to this
// node but work may have started, the error is marked so that no other node runs the records again.
func (cmd *process) markIfStarted(err error) error {
	if cmd.mayHaveStartedWork && health.IsLocal(err) {
		return health.MarkWorkStarted(err)
	}
	return err
}
