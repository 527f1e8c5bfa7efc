package platform

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// GetTermios and SetTermios are the ioctl(2) requests that read and write the settings of a terminal.
const (
	GetTermios = unix.TIOCGETA
	SetTermios = unix.TIOCSETA
)

// maxrssUnitBytes is the unit of Rusage.Maxrss (see getrusage(2)).
const maxrssUnitBytes = 1

// ChangeTime returns a file's ctime in Unix nanoseconds: when it was last written, renamed or otherwise changed.
func ChangeTime(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Ctimespec.Nano() }

// BirthTime returns when a file was created, in Unix nanoseconds, or 0 if the file system does not record that. It
// distinguishes files that have reused the same inode number.
func BirthTime(path string) int64 {
	var s syscall.Stat_t
	if syscall.Stat(path, &s) != nil {
		return 0
	}
	return max(s.Birthtimespec.Nano(), 0)
}

// UnreadPipeBytes returns how many bytes are buffered in a pipe, or 0 if that is unknown. fd may be either end of the
// pipe, which rules out FIONREAD: on macOS that works only on the reading end.
func UnreadPipeBytes(fd uintptr) int {
	var stat unix.Stat_t
	if unix.Fstat(int(fd), &stat) != nil || stat.Mode&unix.S_IFMT != unix.S_IFIFO {
		return 0
	}
	return int(stat.Size) // For a pipe, macOS reports the buffered bytes as the size.
}

// PeerPID returns the PID of the process at the other end of a Unix socket.
func PeerPID(fd uintptr) (int, error) {
	return unix.GetsockoptInt(int(fd), unix.SOL_LOCAL, unix.LOCAL_PEERPID)
}

// BootID returns an identifier that changes each time the machine boots, or "" if it is unknown.
func BootID() string {
	id, _ := unix.Sysctl("kern.bootsessionuuid")
	return id
}

// IsOnNetwork reports whether path is on a file system that other machines may write to.
func IsOnNetwork(path string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(path, &fs) == nil && fs.Flags&unix.MNT_LOCAL == 0
}

// AwaitExit blocks until a child process has exited. It does not reap the child, so the PID cannot be reused yet. If
// this process has no file descriptor left to wait with, AwaitExit returns immediately.
func AwaitExit(pid int) {
	queue, err := unix.Kqueue()
	if err != nil {
		return
	}
	defer unix.Close(queue)
	// If the child has already exited, kevent immediately returns an error event.
	exitEvent := []unix.Kevent_t{{Ident: uint64(pid), Filter: unix.EVFILT_PROC, Flags: unix.EV_ADD, Fflags: unix.NOTE_EXIT}}
	for err = unix.EINTR; err == unix.EINTR; {
		_, err = unix.Kevent(queue, exitEvent, make([]unix.Kevent_t, 1), nil)
	}
}

// physicalMemory returns the size of the machine's memory in bytes, or 0 if it is unknown.
func physicalMemory() int64 {
	size, _ := unix.SysctlUint64("hw.memsize")
	return int64(size)
}
