// Package pipereader reads the output of a program that flushes after every line, without waking up for every line.
//
// Go's network poller wakes this process on each write to a pipe that is registered with it, even if no goroutine is
// waiting for that pipe. If the program produces lines quickly, a wakeup costs both processes more CPU time than
// producing and reading the line does. A Reader therefore registers its pipe only when it has to wait for data, and
// unregisters it when the caller pauses to let output accumulate.
package pipereader

import (
	"errors"
	"io"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
)

// Pipe is the read end of a pipe as os/exec returns it: non-blocking, and registered with Go's poller.
type Pipe interface {
	io.Closer
	syscall.Conn
}

// Reader reads from a pipe. It is not safe for concurrent use.
type Reader struct {
	fd         int      // the pipe; never registered with the poller
	polledFile *os.File // a duplicate of fd that is registered with the poller, or nil
	pushedBack []byte   // returned by Read before the data in the pipe

	checkInterval time.Duration
	shouldAbort   func() bool
	lastCheckedAt time.Time // time of the last call of shouldAbort
}

// New returns a Reader for the data in pipe. The Reader uses a duplicate of the file descriptor, and New closes pipe
// itself to remove it from the poller. Read calls shouldAbort once per checkInterval, and fails with os.ErrClosed if it
// returns true.
func New(pipe Pipe, checkInterval time.Duration, shouldAbort func() bool) (*Reader, error) {
	conn, err := pipe.SyscallConn()
	if err != nil {
		return nil, err
	}
	r := &Reader{checkInterval: checkInterval, shouldAbort: shouldAbort, lastCheckedAt: time.Now()}
	var dupErr error
	err = conn.Control(func(fd uintptr) { r.fd, dupErr = dup(int(fd)) })
	if err := errors.Join(err, dupErr); err != nil {
		return nil, err
	}
	_ = pipe.Close() // The pipe was only read, so an error does not matter.
	return r, nil
}

func dup(fd int) (int, error) { return unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0) }

// UnreadBytes returns how many bytes are buffered in the pipe.
func (r *Reader) UnreadBytes() int { return platform.UnreadPipeBytes(uintptr(r.fd)) }

// PushBack makes Read return data before anything else. Only Read sees the data.
func (r *Reader) PushBack(data []byte) { r.pushedBack = data }

// Pause sleeps for d with the pipe unregistered, so that the program can write without waking this process.
func (r *Reader) Pause(d time.Duration) {
	r.unregister()
	PreciseSleep(d)
}

// AwaitOnThread blocks the calling thread until the pipe is readable, for at most timeout, which is rounded down to
// milliseconds. For a reply that is due within microseconds, that is much cheaper than a trip through Go's scheduler.
func (r *Reader) AwaitOnThread(timeout time.Duration) (isReadable bool) {
	r.unregister()
	ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(r.fd), Events: unix.POLLIN}}, int(timeout.Milliseconds()))
	return ready > 0
}

// PreciseSleep blocks the calling thread for a short duration, or until a signal arrives. time.Sleep would round the
// duration up to the next millisecond.
func PreciseSleep(d time.Duration) {
	timeout := unix.NsecToTimeval(int64(d))
	_, _ = unix.Select(0, nil, nil, nil, &timeout) // Returning early is harmless.
}

// Read returns the data that is in the pipe, or waits for some if the pipe is empty.
func (r *Reader) Read(p []byte) (int, error) {
	if len(r.pushedBack) > 0 {
		n := copy(p, r.pushedBack)
		r.pushedBack = r.pushedBack[n:]
		return n, nil
	}
	for {
		if time.Since(r.lastCheckedAt) >= r.checkInterval {
			if r.lastCheckedAt = time.Now(); r.shouldAbort() {
				return 0, os.ErrClosed
			}
		}
		switch n, err := unix.Read(r.fd, p); {
		case err == nil && n == 0:
			return 0, io.EOF
		case err == nil:
			return n, nil
		case err != syscall.EAGAIN && err != syscall.EINTR:
			return 0, os.NewSyscallError("read", err)
		}
		if n, err := r.ReadWithTimeout(p, r.checkInterval); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
}

// ReadWithTimeout waits up to timeout for data, and returns os.ErrDeadlineExceeded if none arrives.
func (r *Reader) ReadWithTimeout(p []byte, timeout time.Duration) (int, error) {
	if r.polledFile == nil {
		fd, err := dup(r.fd)
		if err != nil {
			return r.readBlocking(p, timeout)
		}
		r.polledFile = os.NewFile(uintptr(fd), "pipe")
	}
	if err := r.polledFile.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return 0, err
	}
	return r.polledFile.Read(p)
}

// readBlocking waits for data with poll(2), which blocks the thread. ReadWithTimeout falls back to it if the pipe
// cannot be duplicated for Go's poller, because the process has run out of file descriptors.
func (r *Reader) readBlocking(p []byte, timeout time.Duration) (int, error) {
	if !r.AwaitOnThread(timeout) {
		return 0, os.ErrDeadlineExceeded
	}
	return r.Read(p)
}

// unregister removes the pipe from Go's poller by closing the registered duplicate.
func (r *Reader) unregister() {
	if r.polledFile != nil {
		_ = r.polledFile.Close() // The pipe was only read, so an error does not matter.
		r.polledFile = nil
	}
}

// Close closes the pipe.
func (r *Reader) Close() error {
	r.unregister()
	return unix.Close(r.fd)
}
