// Package atomicfile writes a private file so that it is there whole or not at all, also after a power cut.
package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// Write replaces the file at path, or the one that it links to, by one of mode 0600. A pipe or a device is only written to.
func Write(path string, data []byte) error {
	return WriteFunc(path, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// WriteFunc is Write for what fill writes. If fill fails, the file stays as it was.
func WriteFunc(path string, fill func(io.Writer) error) error {
	err := write(path, fill)
	if err == nil {
		return nil
	}
	if cause, ok := errors.AsType[syscall.Errno](err); ok {
		err = cause // The rest names the temporary file.
	}
	return fmt.Errorf("write %s: %w", path, err)
}

func write(path string, fill func(io.Writer) error) error {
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
	if err := errors.Join(fill(f), WriteAndClose(f, nil, true)); err != nil {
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

// Replace replaces a file that only this process writes. It writes path.new first, so crashes leave at most one such file. Without sync,
// the file survives a crash of the process but not a power cut.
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

// CreateIfAbsent makes a file unless it exists. If several processes race, the first file stays. The caller may follow it with SyncDir.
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

// WriteAndClose writes the last data of f, syncs it if asked, and closes it, also after an error.
func WriteAndClose(f *os.File, data []byte, sync bool) error {
	_, err := f.Write(data)
	if err == nil && sync {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// Rename gives a finished file its name. With sync, the name is on the disk when it returns.
func Rename(from, to string, sync bool) error {
	if err := os.Rename(from, to); err != nil || !sync {
		return err
	}
	return SyncDir(filepath.Dir(to))
}

// SyncDir puts the names in a directory on the disk.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
