// Package pipes, which programs that use weir do not need, sizes the kernel's pipes, and looks how much is in them. What is no pipe stays
// as it is.
package pipes

import (
	"os"
	"runtime"
	"syscall"

	"weir/internal/base/platform"
)

// Size is what a pipe is asked to hold, in bytes: the largest block that a tap cuts, so that neither side waits for the other
// (measured: `cat` of 512 KiB takes 0.87 ms, with the 64 KiB of pipe(7) 0.98). It is the most that a user without privileges
// gets (/proc/sys/fs/pipe-max-size).
const Size = 1 << 20

// Grow makes a long-lived pipe hold a large block, unless the user has enough such pipes. Then the pipe is only slower.
// Its slot is free again when f has been garbage collected.
func Grow(f any) {
	file, ok := f.(*os.File)
	if !ok {
		return
	}
	if info, err := file.Stat(); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		return
	}
	if release := platform.TryAcquireSlot("weir-stream-pipes", slots); release != nil {
		runtime.AddCleanup(file, func(release func()) { release() }, release)
		GrowTo(f, Size)
	}
}

// GrowTo makes the pipe f hold so many bytes, without regard to the user's other pipes.
func GrowTo(f any, size int) {
	control(f, func(fd uintptr) { platform.GrowPipe(fd, size) })
}

// Unread is how many bytes the pipe f holds; 0 if it is not known.
func Unread(f any) (n int) {
	control(f, func(fd uintptr) { n = platform.UnreadPipeBytes(fd) })
	return n
}

func control(f any, do func(fd uintptr)) {
	if sc, ok := f.(syscall.Conn); ok {
		if rc, err := sc.SyscallConn(); err == nil {
			_ = rc.Control(do)
		}
	}
}

// slots is how many Leases all processes of a user have at once, and how many pipes Grow has enlarged for them. Together these hold
// 24 MiB, of the 64 MiB after which Linux gives each program of that user tiny pipes (pipe-user-pages-soft).
const slots = 8

// Lease is the right to enlarge the two pipes of a process. A nil Lease enlarges none, which is only slower.
type Lease struct{ release func() }

// Take returns a Lease, or nil if none is free. Release it when its process has ended.
func Take() *Lease {
	if release := platform.TryAcquireSlot("weir-program-pipes", slots); release != nil {
		return &Lease{release}
	}
	return nil
}

// Grow makes the pipe f hold so many bytes, at most Size.
func (l *Lease) Grow(f any, size int) {
	if l != nil {
		GrowTo(f, size)
	}
}

// Release ends the Lease. Call it once.
func (l *Lease) Release() {
	if l != nil {
		l.release()
	}
}
