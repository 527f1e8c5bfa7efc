//go:build linux && !portable

package platform

import (
	"encoding/binary"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// FileWatcher reports which files and directories have changed, using inotify(7). It saves a tap that follows many
// files from polling all of them. The caller must still poll whatever cannot be watched. No method blocks. A
// FileWatcher is not safe for concurrent use.
type FileWatcher struct {
	fd  int // the inotify descriptor; negative if the limit on inotify instances or open files was reached
	buf [16 << 10]byte
}

// NewFileWatcher returns a FileWatcher without any watches.
func NewFileWatcher() *FileWatcher {
	fd, _ := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC) // On failure fd is -1, and every watch fails.
	return &FileWatcher{fd: fd}
}

// WatchFile watches a file for writes, renames and deletion. It returns the watch ID that ReadEvents will report, or 0
// if the file cannot be watched.
func (w *FileWatcher) WatchFile(path string) int {
	watch, _ := w.addWatch(path, unix.IN_MODIFY|unix.IN_ATTRIB|unix.IN_MOVE_SELF)
	return watch
}

// WatchDir is like WatchFile, but watches a directory for new entries. If the directory does not exist, it watches the
// nearest ancestor that does.
func (w *FileWatcher) WatchDir(path string) int {
	watch, err := w.addWatch(path, unix.IN_ONLYDIR|unix.IN_CREATE|unix.IN_MOVED_TO|unix.IN_ATTRIB|unix.IN_MOVE_SELF)
	if parent := filepath.Dir(path); parent != path && (err == unix.ENOENT || err == unix.ENOTDIR) {
		return w.WatchDir(parent)
	}
	return watch
}

// addWatch adds an inotify watch and returns its ID. It returns 0 for a path on a network or FUSE file system.
func (w *FileWatcher) addWatch(path string, mask uint32) (int, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(path, &fs); err != nil {
		return 0, err
	}
	if mayBeRemoteFS(uint32(fs.Type)) {
		return 0, nil // The kernel does not see writes made by other machines.
	}
	watch, err := unix.InotifyAddWatch(w.fd, path, mask)
	return max(watch, 0), err
}

// Unwatch removes a watch.
func (w *FileWatcher) Unwatch(watch int) {
	_, _ = unix.InotifyRmWatch(w.fd, uint32(watch)) // Fails if the file was deleted, which has already removed the watch.
}

// maxEventReads is enough reads to empty the kernel's default queue of 16,384 events. The limit keeps busy writers from
// holding up ReadEvents forever.
const maxEventReads = 64

// ReadEvents calls changed with the watch ID of each event since the last call. It returns false if the kernel's queue
// overflowed, so that some events were lost.
func (w *FileWatcher) ReadEvents(changed func(watch int)) (complete bool) {
	complete = true
	for range maxEventReads {
		n, _ := unix.Read(w.fd, w.buf[:])
		if n <= 0 {
			break
		}
		// Each event is a struct inotify_event, followed by a file name. Offset 0 holds the watch ID, or -1 if the queue
		// overflowed. Offset 12 holds the length of the name.
		for b := w.buf[:n]; len(b) > 0; b = b[unix.SizeofInotifyEvent+binary.NativeEndian.Uint32(b[12:]):] {
			if watch := int32(binary.NativeEndian.Uint32(b)); watch < 0 {
				complete = false
			} else {
				changed(int(watch))
			}
		}
	}
	return complete
}

// Close removes all watches.
func (w *FileWatcher) Close() {
	_ = unix.Close(w.fd) // Nothing was written, so an error does not matter.
	w.fd = -1
}
