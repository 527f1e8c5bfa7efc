package platform

import (
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// GetTermios and SetTermios are the ioctl(2) requests that read and write the settings of a terminal.
const (
	GetTermios = unix.TCGETS
	SetTermios = unix.TCSETS
)

// maxrssUnitBytes is the unit of Rusage.Maxrss (see getrusage(2)).
const maxrssUnitBytes = 1 << 10

// ChangeTime returns a file's ctime in Unix nanoseconds: when it was last written, renamed or otherwise changed.
func ChangeTime(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Ctim.Nano() }

// BirthTime returns when a file was created, in Unix nanoseconds, or 0 if the file system does not record that. It
// distinguishes files that have reused the same inode number.
func BirthTime(path string) int64 {
	var s unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &s) != nil || s.Mask&unix.STATX_BTIME == 0 {
		return 0
	}
	return s.Btime.Sec*1e9 + int64(s.Btime.Nsec)
}

// UnreadPipeBytes returns how many bytes are buffered in a pipe, or 0 if that is unknown. fd may be either end of the
// pipe.
func UnreadPipeBytes(fd uintptr) int {
	n, _ := unix.IoctlGetUint32(int(fd), unix.TIOCINQ) // TIOCINQ is another name for the FIONREAD request of pipe(7).
	return int(n)
}

// PeerPID returns the PID of the process at the other end of a Unix socket, or 0 if that process is in another
// container.
func PeerPID(fd uintptr) (int, error) {
	cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0, err
	}
	return int(cred.Pid), nil
}

// BootID returns an identifier that changes each time the machine boots, or "" if it is unknown.
func BootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id))
}

// IsOnNetwork reports whether path is on a file system that other machines may write to.
func IsOnNetwork(path string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(path, &fs) == nil && mayBeRemoteFS(uint32(fs.Type))
}

// mayBeRemoteFS reports whether a type of file system can span machines. FUSE counts, because the kernel cannot tell.
func mayBeRemoteFS(magic uint32) bool {
	const lustre, gpfs, gfs2 = 0x0bd00bd0, 0x47504653, 0x01161970
	switch magic {
	case unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.FUSE_SUPER_MAGIC, unix.V9FS_MAGIC,
		unix.CEPH_SUPER_MAGIC, unix.AFS_FS_MAGIC, unix.OCFS2_SUPER_MAGIC, lustre, gpfs, gfs2:
		return true
	}
	return false
}

// AwaitExit blocks until a child process has exited. It does not reap the child, so the PID cannot be reused yet.
func AwaitExit(pid int) {
	for unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
}

// physicalMemory returns the size of the machine's memory in bytes, or 0 if it is unknown.
func physicalMemory() int64 {
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info)
	return int64(info.Totalram) * int64(info.Unit)
}
