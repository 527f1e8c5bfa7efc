//go:build !linux || portable

package platform

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// GrowPipe does nothing: only Linux lets a process choose the size of a pipe.
func GrowPipe(uintptr, int) bool { return false }

// SpliceIntoPipe always fails: only Linux can put memory into a pipe without a copy.
func SpliceIntoPipe(uintptr, []byte) (int, error) { return 0, errors.ErrUnsupported }

// TryAcquireSemaphore always fails here, which it reports with a nil release function. On Linux, a user's weir processes
// share this semaphore to limit how many pipes they enlarge with GrowPipe. Other systems have no use for it.
func TryAcquireSemaphore(string, int) (release func()) { return nil }

// NewWakeupFD returns a descriptor that becomes readable when wake is called, which lets another goroutine interrupt
// AwaitReadable. closeFD closes the descriptor.
func NewWakeupFD() (fd uintptr, wake, closeFD func(), err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return 0, nil, nil, err
	}
	return r.Fd(), func() { _, _ = w.Write([]byte{0}) }, func() { r.Close(); w.Close() }, nil
}

// AwaitReadable blocks until one of two descriptors is readable or at end of file. If a signal interrupts the wait, it
// returns EINTR. It prefers select(2), because poll(2) on macOS does not wait for devices such as terminals. It uses poll(2)
// only if a descriptor's number is too large for select(2).
func AwaitReadable(a, b uintptr) error {
	if max(a, b) >= unix.FD_SETSIZE {
		_, err := unix.Poll([]unix.PollFd{{Fd: int32(a), Events: unix.POLLIN}, {Fd: int32(b), Events: unix.POLLIN}}, -1)
		return err
	}
	var set unix.FdSet
	set.Set(int(a))
	set.Set(int(b))
	_, err := unix.Select(int(max(a, b))+1, &set, nil, nil, nil)
	return err
}
