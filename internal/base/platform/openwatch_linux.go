//go:build linux && !portable

package platform

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

const modifyMask = unix.IN_MODIFY | unix.IN_CREATE | unix.IN_MOVED_TO

// OpenWatcher reports which files any process of this machine opens and modifies, using inotify(7). The kernel does not tell
// which process that is. Wait and Close may be called concurrently with the other methods, which the caller must serialize.
type OpenWatcher struct {
	file *os.File // registers fd with the runtime's poller
	fd   int
	buf  [64 << 10]byte
}

// NewOpenWatcher returns an OpenWatcher without any watches.
func NewOpenWatcher() (*OpenWatcher, error) {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("inotify: %w", err)
	}
	return &OpenWatcher{file: os.NewFile(uintptr(fd), "inotify"), fd: fd}, nil
}

// Watch watches a file, or the entries of a directory. It follows links, so several paths may have the same ID.
func (w *OpenWatcher) Watch(path string) (id int, err error) {
	id, err = unix.InotifyAddWatch(w.fd, path, unix.IN_OPEN|unix.IN_CLOSE|modifyMask)
	if err == unix.ENOSPC {
		err = errors.New("fs.inotify.max_user_watches is reached")
	}
	return id, err
}

// Wait blocks until there are events. It returns an error after Close.
func (w *OpenWatcher) Wait() error {
	conn, err := w.file.SyscallConn()
	if err != nil {
		return err
	}
	return conn.Read(func(fd uintptr) bool {
		queued, _ := unix.IoctlGetInt(int(fd), unix.TIOCINQ) // cannot fail for an inotify descriptor
		return queued > 0
	})
}

// ReadEvents passes the queued events to handle, in order, and does not block. Its only error is ErrEventsLost.
func (w *OpenWatcher) ReadEvents(handle func(FileEvent)) (err error) {
	for range maxEventReads {
		n, _ := unix.Read(w.fd, w.buf[:])
		if n <= 0 {
			break
		}
		for b := w.buf[:n]; len(b) > 0; { // struct inotify_event {wd, mask, cookie, len}, and then len bytes of a padded name
			mask, end := binary.NativeEndian.Uint32(b[4:]), unix.SizeofInotifyEvent+binary.NativeEndian.Uint32(b[12:])
			if action, isKnown := actionOf(mask); isKnown {
				handle(FileEvent{int(int32(binary.NativeEndian.Uint32(b))), unix.ByteSliceToString(b[unix.SizeofInotifyEvent:end]), action})
			} else if mask&unix.IN_Q_OVERFLOW != 0 {
				err = ErrEventsLost
			}
			b = b[end:]
		}
	}
	return err
}

func actionOf(mask uint32) (_ FileAction, isKnown bool) {
	switch {
	case mask&unix.IN_ISDIR != 0 && mask&unix.IN_OPEN != 0:
		return DirectoryOpened, true
	case mask&unix.IN_ISDIR != 0:
		return DirectoryAdded, mask&modifyMask != 0
	case mask&modifyMask != 0:
		return Modified, true
	case mask&unix.IN_CLOSE_NOWRITE != 0:
		return ClosedReadOnly, true
	case mask&unix.IN_CLOSE_WRITE != 0:
		return ClosedWritable, true
	}
	return Opened, mask&unix.IN_OPEN != 0
}

// Close removes all watches.
func (w *OpenWatcher) Close() {
	_ = w.file.Close() // Nothing was written, so an error does not matter.
}
