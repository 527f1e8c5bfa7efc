//go:build linux && !portable

package platform

import "golang.org/x/sys/unix"

// Preallocate allocates the disk space for the first size bytes of a file, and leaves its length as it is (fallocate(2)). It reports
// whether that has worked. A file system that copies on write may need more space to write there all the same.
func Preallocate(path string, size int64) bool {
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, 0, size) == nil
}
