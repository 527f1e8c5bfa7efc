//go:build linux && !portable

package platform

import (
	"encoding/binary"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// GrowPipe tries to enlarge a pipe's buffer to the given size, and reports whether it succeeded. The kernel may reject the
// request if all the user's pipes together exceed the limit in /proc/sys/fs/pipe-user-pages-soft.
func GrowPipe(fd uintptr, bytes int) bool {
	_, err := unix.FcntlInt(fd, unix.F_SETPIPE_SZ, bytes)
	return err == nil
}

// SpliceIntoPipe puts references to the memory of data into a pipe instead of a copy, as far as the pipe has capacity. data must not
// change until it has been read. The error is unix.EAGAIN if the pipe is full.
func SpliceIntoPipe(fd uintptr, data []byte) (int, error) {
	vector := unix.Iovec{Base: &data[0]}
	vector.SetLen(len(data))
	return unix.Vmsplice(int(fd), []unix.Iovec{vector}, unix.SPLICE_F_NONBLOCK)
}

// TryAcquireSemaphore takes one of the permits of a named semaphore, which all processes of this user share. It returns a
// function that gives the permit back, or nil if none is free. weir uses it to limit how many pipes it enlarges, because
// they all count against the user's one limit on pipe memory.
//
// A permit is held by binding an abstract Unix socket. That leaves no file behind, and the kernel frees the permit if
// the process dies.
func TryAcquireSemaphore(name string, permits int) (release func()) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	release = func() { _ = unix.Close(fd) }
	for i := range permits {
		if unix.Bind(fd, &unix.SockaddrUnix{Name: fmt.Sprintf("@%s-%d-%d", name, os.Getuid(), i)}) == nil {
			return release
		}
	}
	release()
	return nil
}

// NewWakeupFD returns a descriptor that becomes readable when wake is called, which lets another goroutine interrupt
// AwaitReadable. closeFD closes the descriptor.
func NewWakeupFD() (fd uintptr, wake, closeFD func(), err error) {
	event, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return 0, nil, nil, fmt.Errorf("eventfd: %w", err)
	}
	wake = func() { _, _ = unix.Write(event, binary.NativeEndian.AppendUint64(nil, 1)) } // An eventfd always accepts this write.
	return uintptr(event), wake, func() { _ = unix.Close(event) }, nil
}

// AwaitReadable blocks until one of two descriptors is readable or at end of file. It may also return EINTR.
func AwaitReadable(a, b uintptr) error {
	_, err := unix.Poll([]unix.PollFd{{Fd: int32(a), Events: unix.POLLIN}, {Fd: int32(b), Events: unix.POLLIN}}, -1)
	return err
}
