//go:build linux && !portable

package platform

import (
	"encoding/binary"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// GrowPipe asks that a pipe hold so many bytes, and reports whether it does. The kernel may refuse (pipe-user-pages-soft).
func GrowPipe(fd uintptr, bytes int) bool {
	_, err := unix.FcntlInt(fd, unix.F_SETPIPE_SZ, bytes)
	return err == nil
}

// TryAcquireSlot takes one of n slots that all processes of this user share, and returns what gives it back; nil: none is free.
// A slot is the name of an abstract socket, so it leaves no file behind, and the kernel frees it when its process dies.
func TryAcquireSlot(name string, n int) (release func()) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	release = func() { _ = unix.Close(fd) }
	for i := range n {
		if unix.Bind(fd, &unix.SockaddrUnix{Name: fmt.Sprintf("@%s-%d-%d", name, os.Getuid(), i)}) == nil {
			return release
		}
	}
	release()
	return nil
}

// NewWakeupFD returns a descriptor that ring makes readable, for AwaitReadable. free closes it.
func NewWakeupFD() (fd uintptr, ring, free func(), err error) {
	event, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return 0, nil, nil, fmt.Errorf("eventfd: %w", err)
	}
	ring = func() { _, _ = unix.Write(event, binary.NativeEndian.AppendUint64(nil, 1)) } // an eventfd takes it
	return uintptr(event), ring, func() { _ = unix.Close(event) }, nil
}

// AwaitReadable returns when one of two descriptors has something to read or has ended, or with EINTR.
func AwaitReadable(a, b uintptr) error {
	_, err := unix.Poll([]unix.PollFd{{Fd: int32(a), Events: unix.POLLIN}, {Fd: int32(b), Events: unix.POLLIN}}, -1)
	return err
}
