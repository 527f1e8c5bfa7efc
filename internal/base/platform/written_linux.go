//go:build linux && !portable

package platform

import "golang.org/x/sys/unix"

// IsOpenForWriting reports whether a process of this machine has a file open for writing. It returns false where that cannot be told, as
// of a file of another user. The kernel refuses a read lease on such a file (fcntl(2)).
func IsOpenForWriting(path string) bool {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	var fs unix.Statfs_t
	if unix.Fstatfs(fd, &fs) != nil || networked(uint32(fs.Type)) {
		return false
	}
	if _, err = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_RDLCK); err == nil {
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK) // a child that is being started may share fd
	}
	return err == unix.EAGAIN
}

// networked reports whether a file system also refuses a lease that its server has not granted.
func networked(magic uint32) bool {
	return magic == unix.NFS_SUPER_MAGIC || magic == unix.CIFS_SUPER_MAGIC || magic == unix.SMB2_SUPER_MAGIC
}
