//go:build linux && !portable

package platform

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// SyncFileSystem makes all that was written to the file system of a directory survive a power cut. It returns errors.ErrUnsupported
// unless syncfs(2) is known to do that there.
func SyncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close() // Nothing is written.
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
