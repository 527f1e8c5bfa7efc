package publish

// This file has what a Publication does where a rename is not enough.

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/base/atomicfile"
	"weir/internal/base/platform"
)

// InheritAttributes gives the file at path the owner, the group and the rights of the one at model, if that exists. It ignores
// errors, since only root may give a file away, and some file systems store none of these.
func InheritAttributes(path, model string) {
	info, err := os.Stat(model)
	if err != nil {
		return
	}
	perm, group := info.Mode().Perm(), int(info.Sys().(*syscall.Stat_t).Gid)
	if os.Chown(path, OwnerOf(info), group) != nil && os.Chown(path, -1, group) != nil {
		_ = os.Chmod(path, perm&^0o070|perm&(perm&0o007<<3)) // Another group gets no more than anybody had.
		return
	}
	_ = os.Chmod(path, perm)
	platform.CopyACL(path, model)
}

// HiddenSibling returns a hidden path next to a file. It is short enough whatever the length of that file's name.
func HiddenSibling(path, extension string) string {
	return filepath.Join(filepath.Dir(path), fmt.Sprintf(".weir.%016x%s", xxh3.HashString(filepath.Base(path)), extension))
}

// copyAtomically replaces the file at to by a copy that has the stamp and the attributes of the one at from.
func copyAtomically(from, to string) error {
	temporary := HiddenSibling(to, ".copy")
	defer os.Remove(temporary) // exists only after an error
	if err := os.WriteFile(temporary, nil, 0o600); err != nil {
		return err
	}
	if err := copyInPlace(from, temporary); err != nil {
		return err
	}
	InheritAttributes(temporary, from)
	return atomicfile.Rename(temporary, to, true)
}

// copyInPlace overwrites the file at to. That is not atomic for its readers, but can be repeated after a crash.
func copyInPlace(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close() // The file is only read.
	info, err := source.Stat()
	if err != nil {
		return err
	}
	// Check cannot tell a mount of the same device from an ordinary file.
	if old, err := os.Stat(to); err == nil && checkRoom(to, info.Size()-old.Size()) != nil {
		return &fs.PathError{Op: "write", Path: to, Err: syscall.ENOSPC}
	}
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return err
	}
	if _, err = io.Copy(target, source); err == nil {
		// Only the owner may set the time. Without it, a crash during the remaining steps makes the file count as lost.
		_ = os.Chtimes(to, time.Time{}, info.ModTime())
	}
	return errors.Join(err, target.Sync(), target.Close())
}
