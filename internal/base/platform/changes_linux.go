//go:build linux && !portable

package platform

import (
	"encoding/binary"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// FileWatcher tells which files and directories have changed, by inotify(7). It never waits, and one goroutine uses it. The caller polls
// whatever cannot be watched.
type FileWatcher struct {
	fd  int // negative: the system's limit is reached
	buf [16 << 10]byte
}

// NewFileWatcher returns one that watches nothing yet.
func NewFileWatcher() *FileWatcher {
	fd, _ := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC) // With -1, each watch fails.
	return &FileWatcher{fd: fd}
}

// WatchFile returns the number by which Drain says that a file was written, renamed or deleted, or 0 if it cannot.
func (c *FileWatcher) WatchFile(path string) int {
	watch, _ := c.watch(path, unix.IN_MODIFY|unix.IN_ATTRIB|unix.IN_MOVE_SELF)
	return watch
}

// WatchDir is WatchFile for new names in a directory. For one that is missing, it watches the parent.
func (c *FileWatcher) WatchDir(path string) int {
	watch, err := c.watch(path, unix.IN_ONLYDIR|unix.IN_CREATE|unix.IN_MOVED_TO|unix.IN_ATTRIB|unix.IN_MOVE_SELF)
	if parent := filepath.Dir(path); parent != path && (err == unix.ENOENT || err == unix.ENOTDIR) {
		return c.WatchDir(parent)
	}
	return watch
}

func (c *FileWatcher) watch(path string, mask uint32) (int, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(path, &fs); err != nil {
		return 0, err
	}
	if magic := uint32(fs.Type); networked(magic) || magic == unix.FUSE_SUPER_MAGIC || magic == unix.V9FS_MAGIC || magic == unix.CEPH_SUPER_MAGIC {
		return 0, nil // The kernel does not see what other machines write.
	}
	watch, err := unix.InotifyAddWatch(c.fd, path, mask)
	return max(watch, 0), err
}

// Unwatch ends the watch of a file.
func (c *FileWatcher) Unwatch(watch int) {
	_, _ = unix.InotifyRmWatch(c.fd, uint32(watch)) // That of a deleted file has ended by itself.
}

// drainReadsMax is enough reads for the kernel's default queue of 16,384 events. It keeps busy writers from holding Drain for ever.
const drainReadsMax = 64

// Drain names the watches with changes since the last call. It reports false if the kernel has dropped some.
func (c *FileWatcher) Drain(changed func(watch int)) (complete bool) {
	complete = true
	for range drainReadsMax {
		n, _ := unix.Read(c.fd, c.buf[:])
		if n <= 0 {
			break
		}
		for b := c.buf[:n]; len(b) > 0; b = b[unix.SizeofInotifyEvent+binary.NativeEndian.Uint32(b[12:]):] {
			if watch := int32(binary.NativeEndian.Uint32(b)); watch < 0 {
				complete = false
			} else {
				changed(int(watch))
			}
		}
	}
	return complete
}

// Close ends all watches.
func (c *FileWatcher) Close() {
	_ = unix.Close(c.fd) // Nothing was written.
	c.fd = -1
}
