// Package spillbuffer keeps bytes that do not fit into memory in a temporary file. The file has no name, so the system frees it however the
// process ends. Only the free space of the disk limits its size.
package spillbuffer

import (
	"errors"
	"io"
	"os"
)

// File is a spool for one goroutine. The zero value is empty, and the first Write creates the file.
type File struct {
	Dir string // If it is empty, the file is in os.TempDir.

	file *os.File
	size int64 // A failed write may have left more bytes in the file.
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

// Size returns the number of bytes in the spool.
func (f *File) Size() int64 { return f.size }

// Reader reads what has been written so far, from the start. It is valid until Reset.
func (f *File) Reader() io.Reader { return io.NewSectionReader(f.file, 0, f.size) }

// Drain copies the spool to w, and resets it even after an error.
func (f *File) Drain(w io.Writer) error {
	defer f.Reset()
	if f.size == 0 {
		return nil
	}
	// Nothing else moves the file's offset. Unlike Reader, the file itself lets the kernel do the copy.
	_, err := io.CopyN(w, f.file, f.size)
	return err
}

// Reset empties the spool and frees its file.
func (f *File) Reset() {
	if f.file != nil {
		_ = f.file.Close() // Nobody needs its content.
	}
	*f = File{Dir: f.Dir}
}
