// Package spillbuffer stores data that does not fit in memory in a temporary file. The file is unlinked right after it
// is created, so the system frees it however the process ends. Its size is limited only by free disk space.
package spillbuffer

import (
	"errors"
	"io"
	"os"
)

// File is an append-only buffer on disk. The zero value is empty, and the first Write creates the temporary file. A
// File is not safe for concurrent use.
type File struct {
	Dir string // directory of the temporary file; os.TempDir if empty

	file *os.File
	size int64 // number of valid bytes; a failed write may have left more in the file
}

// Write appends all of p or nothing, so a failed write can be retried.
func (f *File) Write(p []byte) (int, error) {
	if f.file == nil {
		file, err := os.CreateTemp(f.Dir, ".weir-spool-")
		if err != nil {
			return 0, err
		}
		if err := os.Remove(file.Name()); err != nil {
			return 0, errors.Join(err, file.Close())
		}
		f.file = file
	}
	if _, err := f.file.WriteAt(p, f.size); err != nil {
		return 0, err
	}
	f.size += int64(len(p))
	return len(p), nil
}

// Size returns the number of bytes in the buffer.
func (f *File) Size() int64 { return f.size }

// Reader returns a reader for the data that has been written so far. The reader is valid until Reset.
func (f *File) Reader() io.Reader { return io.NewSectionReader(f.file, 0, f.size) }

// Drain copies the contents to w, and then resets the buffer, even after an error.
func (f *File) Drain(w io.Writer) error {
	defer f.Reset()
	if f.size == 0 {
		return nil
	}
	// The copy starts at the beginning, because all other access is positional and leaves the file offset at 0. Copying
	// from the *os.File, and not from f.Reader(), lets io.CopyN have the kernel move the data.
	_, err := io.CopyN(w, f.file, f.size)
	return err
}

// Reset empties the buffer and frees its file.
func (f *File) Reset() {
	if f.file != nil {
		_ = f.file.Close() // The contents are being discarded, so an error does not matter.
	}
	*f = File{Dir: f.Dir}
}
