package write

// A directory sink gives a program's output file the permission bits and the time that it had in $WEIR_OUTPUT. Errors are
// ignored, because some file systems, such as FAT and SMB, cannot store them. The sync that follows reports a failing disk.

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"weir/internal/record/fileref"
	"weir/stream"
)

// applyAttributes sets the permission bits of the empty file f, so that private content is never readable by others. The
// caller must call setModTime once it has written the content.
func applyAttributes(f *os.File, r *stream.Record) (setModTime func()) {
	attributes, ok := fileref.AttributesOf(r.Header, r.Body)
	if !ok {
		return func() {}
	}
	_ = f.Chmod(attributes.Perm)
	return func() { _ = os.Chtimes(f.Name(), time.Time{}, attributes.ModTime) }
}

// openForLocking opens a temporary file, which may be read-only. It tries write access first, since a lock on NFS needs that.
func openForLocking(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrPermission) {
		return os.Open(path)
	}
	return f, err
}
