//go:build linux && !portable

package platform

import "golang.org/x/sys/unix"

// Preallocate reserves disk space for the first size bytes of a file without changing its length (see fallocate(2)),
// and reports whether it succeeded. On a copy-on-write file system, writing to that range may still need more space.
func Preallocate(path string, size int64) bool {
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, 0, size) == nil
}
