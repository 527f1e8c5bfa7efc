package platform

import (
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// The requests of ioctl(2) that read and write the settings of a terminal.
const (
	GetTermios = unix.TCGETS
	SetTermios = unix.TCSETS
)

// maxrssBytes is the unit of Rusage.Maxrss (getrusage(2)).
const maxrssBytes = 1 << 10

// ChangeTime is when a file was last written, renamed or otherwise changed, in ns since 1970.
func ChangeTime(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Ctim.Nano() }

// BirthTime is when a file was made, in ns since 1970; 0: its file system does not tell. It differs between files that had the same inode.
func BirthTime(path string) int64 {
	var s unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &s) != nil || s.Mask&unix.STATX_BTIME == 0 {
		return 0
	}
	return s.Btime.Sec*1e9 + int64(s.Btime.Nsec)
}

// UnreadPipeBytes is how many bytes a pipe holds, of which fd is either end; 0: unknown.
func UnreadPipeBytes(fd uintptr) int {
	n, _ := unix.IoctlGetUint32(int(fd), unix.TIOCINQ) // FIONREAD
	return int(n)
}

// PeerPID is the process at the other end of a Unix socket; 0: it is in another container.
func PeerPID(fd uintptr) (int, error) {
	cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0, err
	}
	return int(cred.Pid), nil
}

// BootID names this life of the machine; "": unknown.
func BootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id))
}

// AwaitExit returns when a child has ended. It does not reap the child, so that no other process gets its number.
func AwaitExit(pid int) {
	for unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
}
