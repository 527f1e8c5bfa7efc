//go:build linux && !portable

package platform

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// SyncFileSystem makes all writes to the file system that contains dir durable against power loss. It returns
// errors.ErrUnsupported unless syncfs(2) is known to guarantee that on this type of file system.
func SyncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close() // The directory is only read, so a close error does not matter.
	var fs unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &fs); err != nil {
		return err
	}
	switch uint32(fs.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.TMPFS_MAGIC, unix.OVERLAYFS_SUPER_MAGIC:
		return unix.Syncfs(int(f.Fd()))
	}
	return errors.ErrUnsupported
}
