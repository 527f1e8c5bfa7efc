package perrecord

// A directory sink gives a program's output file the permission bits and the time that it had in $WEIR_OUTPUT. Errors are
// ignored, because some file systems, such as FAT and SMB, cannot store them. The sync that follows reports a failing disk.

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"weir/internal/base/platform"
	"weir/internal/record/fileref"
	"weir/stream"
)

// createTempFile creates the file for a record in dir. It has its final rights while it is still empty, so that private content
// is never readable by others. The caller must call setModTime once it has written the content.
func createTempFile(dir string, r *stream.Record) (_ *os.File, setModTime func(), _ error) {
	attributes, isProgramOutput := fileref.AttributesOf(r.Header, r.Body)
	if !isProgramOutput {
		attributes.Perm = 0o666
	}
	f, err := os.OpenFile(filepath.Join(dir, tempFilePrefix+rand.Text()), os.O_WRONLY|os.O_CREATE|os.O_EXCL, attributes.Perm)
	if err != nil || !isProgramOutput {
		return f, func() {}, err
	}
	if platform.DefaultACL(dir) == "" { // Undo the umask. A default ACL takes its place, and applies as it does for cp.
		_ = f.Chmod(attributes.Perm)
	}
	return f, func() { _ = os.Chtimes(f.Name(), time.Time{}, attributes.ModTime) }, nil
}

// openForLocking opens a temporary file, which may be read-only. It tries write access first, since a lock on NFS needs that.
func openForLocking(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrPermission) {
		return os.Open(path)
	}
	return f, err
}
