package proc

import (
	"errors"
	"io"
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"weir/internal/base/pipereader"
	"weir/internal/base/pipes"
	"weir/internal/base/platform"
	"weir/internal/failure/health"
)

// WatchedPipe is a program's stdin pipe, of which we keep both ends open. After the process has exited, the bytes left
// in the pipe prove how much it has read.
//
// A record that a long-running process has not read uses no attempt. Roles with a single attempt need the proof in every
// mode, because their records must be processed at most once. If a program fails for a reason that is local to this
// node and has read nothing, another node may still take the record.
type WatchedPipe struct {
	*os.File // the write end
	readEnd  *os.File
	written  atomic.Int64  // bytes
	done     chan struct{} // closed when the writing goroutine exits
}

func (cmd *Process) startWithWatchedStdin() error {
	source := cmd.Stdin.(io.WriterTo)
	r, w, err := pipereader.StdinPipe()
	if err != nil {
		return err
	}
	cmd.Stdin = r
	if err := cmd.startWithLowPriority(); err != nil {
		_ = errors.Join(r.Close(), w.Close()) // nothing was written
		return err
	}
	cmd.WatchedStdin = &WatchedPipe{File: w, readEnd: r, done: make(chan struct{})}
	go func() { // Wait stops and awaits this goroutine after the process exits
		defer close(cmd.WatchedStdin.done)
		defer w.Close()
		_, _ = source.WriteTo(cmd.WatchedStdin) // a program does not have to read everything
	}()
	return nil
}

// Write writes all of p. Concurrent writes are not interleaved.
func (in *WatchedPipe) Write(p []byte) (int, error) {
	n, err := in.File.Write(p)
	in.written.Add(int64(n))
	return n, err
}

// WriteUnchanging is Write for memory that does not change until the program has read it. Where the kernel allows, it is not copied.
func (in *WatchedPipe) WriteUnchanging(p []byte) error {
	conn, err := in.SyscallConn()
	if err != nil {
		return err
	}
	err = conn.Write(func(fd uintptr) (isDone bool) {
		for len(p) > 0 {
			n, err := platform.SpliceIntoPipe(fd, p)
			if err != nil {
				return err != unix.EAGAIN
			}
			p = p[n:]
			in.written.Add(int64(n))
		}
		return true
	})
	if err == nil && len(p) > 0 {
		_, err = in.Write(p)
	}
	return err
}

// TryWrite writes as much of p as the pipe accepts without blocking, and returns the number of bytes.
func (in *WatchedPipe) TryWrite(p []byte) (n int) {
	if conn, err := in.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) { n, _ = unix.Write(int(fd), p) }) // after any error, nothing is written
	}
	n = max(n, 0)
	in.written.Add(int64(n))
	return n
}

// BytesWritten returns the size of all completed writes.
func (in *WatchedPipe) BytesWritten() int64 { return in.written.Load() }

// UnreadBytes returns how many bytes are in the pipe.
func (in *WatchedPipe) UnreadBytes() int { return pipes.Unread(in.readEnd) }

// BytesRead returns how many bytes the program has read so far.
func (in *WatchedPipe) BytesRead() int64 { return in.written.Load() - int64(in.UnreadBytes()) }

// closeAndCountRead closes the pipe, and returns how many bytes the program has read.
func (in *WatchedPipe) closeAndCountRead() int64 {
	defer in.readEnd.Close()
	_ = in.Close() // the writer may have closed it already
	<-in.done
	return in.BytesRead()
}

// MarkIfStarted returns the error for the records of a process that failed with err. If the failure is local to this
// node but work may have started, the error is marked so that no other node runs the records again.
func (cmd *Process) MarkIfStarted(err error) error {
	if cmd.MayHaveStartedWork && health.IsLocal(err) {
		return health.MarkWorkStarted(err)
	}
	return err
}

// StdinFunc and stdoutFunc are functions that can be used as exec.Cmd.Stdin and Stdout. Each is called in its own
// goroutine with our end of the pipe, and Wait waits for them to return.
type (
	StdinFunc  func(w io.Writer)
	stdoutFunc func(r io.Reader)
)

// WriteTo is called by os/exec.
func (f StdinFunc) WriteTo(w io.Writer) (int64, error) { f(w); return 0, nil }

// Read exists only because exec.Cmd.Stdin must be an io.Reader.
func (f StdinFunc) Read([]byte) (int, error) { return 0, errors.ErrUnsupported }

// ReadFrom is called by os/exec.
func (f stdoutFunc) ReadFrom(r io.Reader) (int64, error) { f(r); return 0, nil }

// Write exists only because exec.Cmd.Stdout must be an io.Writer.
func (f stdoutFunc) Write([]byte) (int, error) { return 0, errors.ErrUnsupported }
