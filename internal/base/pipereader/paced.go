// Package pipereader reads the output of a program that flushes each line, without a wakeup for each.
//
// Go's poller wakes this process for each write to a pipe that it knows, even if no goroutine waits for that pipe. That costs both
// processes more than a cheap line does. So the poller knows the pipe of a Reader only while that waits for the next byte.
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

// Pipe is the end of a pipe as os/exec hands it out: it is non-blocking, and the poller knows it.
type Pipe interface {
	io.Closer
	syscall.Conn
}

// Reader reads a pipe. One goroutine calls its methods.
type Reader struct {
	fd     int      // The poller does not know it.
	polled *os.File // It is a copy of fd that the poller knows, or nil.

	every  time.Duration
	giveUp func() bool
	asked  time.Time // giveUp was last called then.
}

// New closes a pipe, and returns a Reader in its place. Read calls giveUp so often, and fails if that returns true.
func New(pipe Pipe, every time.Duration, giveUp func() bool) (*Reader, error) {
	conn, err := pipe.SyscallConn()
	if err != nil {
		return nil, err
	}
	r := &Reader{every: every, giveUp: giveUp, asked: time.Now()}
	var dupErr error
	err = conn.Control(func(fd uintptr) { r.fd, dupErr = dup(int(fd)) })
	if err := errors.Join(err, dupErr); err != nil {
		return nil, err
	}
	_ = pipe.Close() // It was only read.
	return r, nil
}

func dup(fd int) (int, error) { return unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0) }

// UnreadBytes is how many bytes the pipe holds.
func (r *Reader) UnreadBytes() int { return platform.UnreadPipeBytes(uintptr(r.fd)) }

// Pause lets the program write for a while.
func (r *Reader) Pause(d time.Duration) {
	r.forget()
	PreciseSleep(d)
}

// PreciseSleep blocks its thread for a short time, or until a signal comes. time.Sleep would round up to the next millisecond.
func PreciseSleep(d time.Duration) {
	limit := unix.NsecToTimeval(int64(d))
	_, _ = unix.Select(0, nil, nil, nil, &limit) // An early end does no harm.
}

// Read returns what the pipe has, or waits for its next byte.
func (r *Reader) Read(p []byte) (int, error) {
	for {
		if time.Since(r.asked) >= r.every {
			if r.asked = time.Now(); r.giveUp() {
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
		if n, err := r.ReadWithTimeout(p, r.every); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
}

// ReadWithTimeout waits so long at most for a byte. Then it returns os.ErrDeadlineExceeded.
func (r *Reader) ReadWithTimeout(p []byte, limit time.Duration) (int, error) {
	if r.polled == nil {
		fd, err := dup(r.fd)
		if err != nil {
			return r.readBlocking(p, limit)
		}
		r.polled = os.NewFile(uintptr(fd), "pipe")
	}
	if err := r.polled.SetReadDeadline(time.Now().Add(limit)); err != nil {
		return 0, err
	}
	return r.polled.Read(p)
}

// readBlocking is ReadWithTimeout for a process that has no descriptor to spare.
func (r *Reader) readBlocking(p []byte, limit time.Duration) (int, error) {
	if ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(r.fd), Events: unix.POLLIN}}, int(limit.Milliseconds())); ready <= 0 {
		return 0, os.ErrDeadlineExceeded
	}
	return r.Read(p)
}

// forget takes the pipe from the poller.
func (r *Reader) forget() {
	if r.polled != nil {
		_ = r.polled.Close() // It was only read.
		r.polled = nil
	}
}

// Close closes the pipe.
func (r *Reader) Close() error {
	r.forget()
	return unix.Close(r.fd)
}
