//go:build !linux || portable

package platform

import (
	"os"

	"golang.org/x/sys/unix"
)

// GrowPipe does nothing: only Linux lets a process choose the size of a pipe.
func GrowPipe(uintptr, int) bool { return false }

// TryAcquireSlot finds no slot free. Slots only ration large pipes, which only Linux has.
func TryAcquireSlot(string, int) (release func()) { return nil }

// NewWakeupFD returns a descriptor that ring makes readable, for AwaitReadable. free closes it.
func NewWakeupFD() (fd uintptr, ring, free func(), err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return 0, nil, nil, err
	}
	return r.Fd(), func() { _, _ = w.Write([]byte{0}) }, func() { r.Close(); w.Close() }, nil
}

// AwaitReadable returns when one of two descriptors has something to read or has ended, or with EINTR. It prefers select(2), since
// the poll(2) of macOS does not wait for devices, as a terminal.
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
