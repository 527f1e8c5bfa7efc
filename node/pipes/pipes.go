// Package pipes sizes the kernel's pipes, and looks how much is in them. What is no pipe stays as it is.
package pipes

import (
	"syscall"

	"weir/internal/platform"
)

// Size is what a pipe is asked to hold, in bytes: the largest block that a tap cuts, so that neither side waits for the other
// (measured: `cat` of 512 KiB takes 0.87 ms, with the 64 KiB of pipe(7) 0.98). It is the most that a user without privileges
// gets (/proc/sys/fs/pipe-max-size).
const Size = 1 << 20

// Grow makes the pipe f hold a large block. If the kernel refuses (pipe-user-pages-soft), the pipe is only slower.
func Grow(f any) { GrowTo(f, Size) }

// GrowTo is Grow for another size, in bytes.
func GrowTo(f any, size int) {
	control(f, func(fd uintptr) { platform.GrowPipe(fd, size) })
}

// Unread is how many bytes the pipe f holds; 0 if it is not known.
func Unread(f any) (n int) {
	control(f, func(fd uintptr) { n = platform.Unread(fd) })
	return n
}

func control(f any, do func(fd uintptr)) {
	if sc, ok := f.(syscall.Conn); ok {
		if rc, err := sc.SyscallConn(); err == nil {
			_ = rc.Control(do)
		}
	}
}
