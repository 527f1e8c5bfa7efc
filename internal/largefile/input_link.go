package largefile

// A program with `input: path` gets a link to a local file instead of a copy, provided that it cannot write through the link.
// Where permissions do not ensure that, a lease does: the kernel suspends any process that opens the file for writing, and the
// caller kills the program before it releases the lease.

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
	"weir/internal/fileref"
)

// linkReadOnly creates a link at path through which a program cannot write the file, and reports whether it could. An input
// gets a symbolic link, because a hard link would change its ctime, and so make it look new to its tap.
func (f *File) linkReadOnly(path string) (linked bool) {
	isOutput := f.request.ref.Kind == fileref.Output
	if isOutput {
		if os.Link(f.Name(), path) == nil {
			// A further link may be a sink's result, whose mode must stay.
			info, err := os.Lstat(path)
			linked = err == nil && inodeOf(info).Nlink == 2 && f.Chmod(0o400) == nil
		}
	} else {
		linked = filepath.IsAbs(f.Name()) && os.Symlink(f.Name(), path) == nil
	}
	f.isLeased = linked && platform.BlockWriters(f.File)
	if linked && (f.isLeased || unix.Access(path, unix.W_OK) != nil) {
		f.isSymlinked = !isOutput
		return true
	}
	_ = os.Remove(path) // If a link stays, the copy fails.
	return false
}

// IsLinked reports whether PlaceInput has created a link, on which a program may fail although a copy would work.
func (f *File) IsLinked() bool { return f.isSymlinked || f.isLeased }

// HasBlockedWriter reports whether some process waits to write the file. It may be called concurrently with reads.
func (f *File) HasBlockedWriter() bool { return f.isLeased && platform.HasBlockedWriter(f.File) }

// UnblockWriters lets other processes write the file again. The program must have exited.
func (f *File) UnblockWriters() { platform.UnblockWriters(f.File) }
