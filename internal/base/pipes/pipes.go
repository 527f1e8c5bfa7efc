// Package pipes enlarges kernel pipes, and reports how much data they hold. Larger pipes speed up the transfer of
// blocks to and from child processes, but Linux limits their total size per user, so the package rations them across
// all of a user's weir processes. Files that are not pipes are left unchanged. Programs that use weir do not need this
// package.
package pipes

import (
	"os"
	"runtime"
	"syscall"

	"weir/internal/base/platform"
)

// Size is the capacity, in bytes, to which pipes are enlarged. The largest block that a tap produces then fits, so the
// writer does not have to wait for the reader. In a measurement, passing 512 KiB through cat took 0.87 ms, against
// 0.98 ms with the default capacity of 64 KiB. Size is also the maximum for an unprivileged user
// (/proc/sys/fs/pipe-max-size).
const Size = 1 << 20

// Grow enlarges a long-lived pipe to Size, if a permit is free in a semaphore that all of the user's processes share.
// Otherwise the pipe stays as it is, which is only slower. The permit is released when f is garbage collected. For the
// pipes of a child process, use a Lease instead, which is released explicitly.
func Grow(f any) {
	file, ok := f.(*os.File)
	if !ok {
		return
	}
	if info, err := file.Stat(); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		return
	}
	if release := platform.TryAcquireSemaphore("weir-stream-pipes", maxLargePipePermits); release != nil {
		runtime.AddCleanup(file, func(release func()) { release() }, release)
		GrowTo(f, Size)
	}
}

// GrowTo sets the capacity of the pipe f to size bytes, regardless of the user's other pipes.
func GrowTo(f any, size int) {
	withFD(f, func(fd uintptr) { platform.GrowPipe(fd, size) })
}

// Unread returns the number of bytes buffered in the pipe f, or 0 if that is unknown.
func Unread(f any) (n int) {
	withFD(f, func(fd uintptr) { n = platform.UnreadPipeBytes(fd) })
	return n
}

// withFD calls fn with the file descriptor of f, if f has one.
func withFD(f any, fn func(fd uintptr)) {
	if sc, ok := f.(syscall.Conn); ok {
		if rc, err := sc.SyscallConn(); err == nil {
			_ = rc.Control(fn)
		}
	}
}

// maxLargePipePermits is the number of permits in each of two semaphores that all processes of a user share. In one, a
// permit covers a pipe that the function Grow has enlarged. In the other, it covers the stdin and stdout of a child
// process. That allows 24 pipes of 1 MiB, which is well below the 64 MiB after which Linux gives tiny pipes to every
// program of the user (pipe-user-pages-soft).
const maxLargePipePermits = 8

// Lease is a permit to enlarge the stdin and stdout pipes of one child process. A nil Lease enlarges nothing, which is
// only slower.
type Lease struct{ release func() }

// Take acquires a Lease, or returns nil if none is free. Release it when the child process has exited.
func Take() *Lease {
	if release := platform.TryAcquireSemaphore("weir-program-pipes", maxLargePipePermits); release != nil {
		return &Lease{release}
	}
	return nil
}

// Grow sets the capacity of the pipe f to size bytes. size should not exceed Size.
func (l *Lease) Grow(f any, size int) {
	if l != nil {
		GrowTo(f, size)
	}
}

// Release returns the Lease. Call it only once.
func (l *Lease) Release() {
	if l != nil {
		l.release()
	}
}
