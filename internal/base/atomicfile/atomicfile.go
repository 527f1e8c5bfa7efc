// Package atomicfile writes files atomically: even after a power failure, a file has either its complete new contents
// or its previous state. It writes a temporary file, syncs it, and renames it into place. Files are created with mode
// 0600.
package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"weir/internal/base/simdisk"
)

// Write atomically replaces the file at path, or its target if path is a symbolic link. If path is a pipe or a device,
// Write simply writes to it.
func Write(path string, data []byte) error {
	return WriteFunc(path, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// WriteFunc is like Write, but fill produces the contents. If fill fails, a regular file is left unchanged.
func WriteFunc(path string, fill func(io.Writer) error) error {
	err := writeFile(path, fill)
	if err == nil {
		return nil
	}
	if cause, ok := errors.AsType[syscall.Errno](err); ok {
		err = cause // Drop the rest of the error, which names the temporary file.
	}
	return fmt.Errorf("write %s: %w", path, err)
}

// writeFile implements WriteFunc. It writes directly to a pipe or a device, and otherwise through a temporary file.
func writeFile(path string, fill func(io.Writer) error) error {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_TRUNC, 0)
		if err != nil {
			return err
		}
		return errors.Join(fill(f), f.Close())
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".weir-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(fill(f), WriteAndClose(f, nil, true)); err != nil { // nil: fill has already written the data.
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	if err := SyncDir(filepath.Dir(path)); !errors.Is(err, syscall.EINVAL) { // Some file systems cannot sync a directory.
		return err
	}
	return nil
}

// Replace atomically replaces a file that only this process writes. The temporary file is always path.new, so repeated
// crashes leave at most one behind. If sync is false, the file survives a process crash but not a power failure.
func Replace(path string, data []byte, sync bool) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := WriteAndClose(f, data, sync); err != nil {
		return err
	}
	return Rename(f.Name(), path, sync)
}

// CreateIfAbsent atomically creates a file, unless it already exists. If several processes race, the first one wins.
// On a file system without hard links, however, a later call may replace the file. To make the name durable too, call
// SyncDir afterwards.
func CreateIfAbsent(path string, data []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := WriteAndClose(f, data, true); err != nil {
		return err
	}
	if err := os.Link(f.Name(), path); err == nil || errors.Is(err, os.ErrExist) {
		return nil
	}
	return os.Rename(f.Name(), path) // The file system has no hard links.
}

// WriteAndClose writes data to f, syncs f if sync is set, and closes it. It closes f even after an error.
func WriteAndClose(f *os.File, data []byte, sync bool) error {
	_, err := f.Write(data)
	if err == nil && sync {
		err = Sync(f)
	}
	return errors.Join(err, f.Close())
}

// Rename moves a finished file into place. If sync is set, the new name is durable when Rename returns.
func Rename(from, to string, sync bool) error {
	if err := os.Rename(from, to); err != nil || !sync {
		return err
	}
	return SyncParent(to)
}

// Sync is like f.Sync, except on a simulated disk. A node syncs the files of its data directory with it.
func Sync(f *os.File) error {
	if simdisk.AwaitSync(f.Name()) {
		return nil
	}
	return f.Sync()
}

// SyncParent makes the name of the file at path durable.
func SyncParent(path string) error {
	if simdisk.AwaitSync(path) {
		return nil
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir makes the entries of a directory durable.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(Sync(dir), dir.Close())
}
