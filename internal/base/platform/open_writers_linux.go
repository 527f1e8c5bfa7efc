//go:build linux && !portable

package platform

import "golang.org/x/sys/unix"

// IsOpenForWriting reports whether a process on this machine has a file open for writing. It finds out by requesting a
// read lease, which the kernel denies for such a file (see fcntl(2)). It returns false if it cannot tell, for example
// because the file belongs to another user.
func IsOpenForWriting(path string) bool {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	var fs unix.Statfs_t
	if unix.Fstatfs(fd, &fs) != nil || isNetworkFS(uint32(fs.Type)) {
		return false
	}
	if _, err = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_RDLCK); err == nil {
		// Release the lease explicitly, because it lasts until all copies of fd are closed. A child process that another
		// goroutine has just forked holds such a copy until it calls exec.
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK)
	}
	return err == unix.EAGAIN
}

// isNetworkFS reports whether a file system type is NFS or SMB. These deny any lease that their server has not granted,
// even if the file has no writer, so a denial proves nothing there.
func isNetworkFS(magic uint32) bool {
	return magic == unix.NFS_SUPER_MAGIC || magic == unix.CIFS_SUPER_MAGIC || magic == unix.SMB2_SUPER_MAGIC
}
