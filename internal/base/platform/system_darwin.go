package platform

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// The requests of ioctl(2) that read and write the settings of a terminal.
const (
	GetTermios = unix.TIOCGETA
	SetTermios = unix.TIOCSETA
)

// maxrssBytes is the unit of Rusage.Maxrss (getrusage(2)).
const maxrssBytes = 1

// ChangeTime is when a file was last written, renamed or otherwise changed, in ns since 1970.
func ChangeTime(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Ctimespec.Nano() }

// BirthTime is when a file was made, in ns since 1970; 0: its file system does not tell. It differs between files that had the same inode.
func BirthTime(path string) int64 {
	var s syscall.Stat_t
	if syscall.Stat(path, &s) != nil {
		return 0
	}
	return max(s.Birthtimespec.Nano(), 0)
}

// UnreadPipeBytes is how many bytes a pipe holds, of which fd is either end; 0: unknown. FIONREAD would tell of the reading end only.
func UnreadPipeBytes(fd uintptr) int {
	var stat unix.Stat_t
	if unix.Fstat(int(fd), &stat) != nil || stat.Mode&unix.S_IFMT != unix.S_IFIFO {
		return 0
	}
	return int(stat.Size)
}

// PeerPID is the process at the other end of a Unix socket.
func PeerPID(fd uintptr) (int, error) {
	return unix.GetsockoptInt(int(fd), unix.SOL_LOCAL, unix.LOCAL_PEERPID)
}

// BootID names this life of the machine; "": unknown.
func BootID() string {
	id, _ := unix.Sysctl("kern.bootsessionuuid")
	return id
}

// AwaitExit returns when a child has ended. It does not reap the child, so that no other process gets its number.
func AwaitExit(pid int) {
	queue, err := unix.Kqueue()
	if err != nil { // out of descriptors
		return
	}
	defer unix.Close(queue)
	// Of a child that has ended already, the event is an error, and comes at once.
	exit := []unix.Kevent_t{{Ident: uint64(pid), Filter: unix.EVFILT_PROC, Flags: unix.EV_ADD, Fflags: unix.NOTE_EXIT}}
	for err = unix.EINTR; err == unix.EINTR; {
		_, err = unix.Kevent(queue, exit, make([]unix.Kevent_t, 1), nil)
	}
}
