// Package diskio is the file system as the file sinks use it: a Disk that tests and the simulator can replace, locks on
// outputs, syncs of many files, and the rule that says which disk errors are worth a retry (ClassifyDiskError).
package diskio

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"weir/internal/base/atomicfile"
	"weir/internal/base/filelock"
)

// Disk is the part of a file system that a file sink uses. It is normally the operating system's. A simulator can
// substitute one that loses unsynced data in a simulated power failure.
type Disk interface {
	// Open opens the file at path for reading and writing, and creates it if it does not exist.
	Open(path string) (File, error)
	Rename(from, to string) error
	Remove(path string) error
	// SyncDir makes the entries of a directory durable. Syncing a file does not make its name durable; see fsync(2).
	SyncDir(dir string) error
}

// File is an open file on a Disk.
type File interface {
	io.ReaderAt
	io.WriterAt
	Size() (int64, error)
	Truncate(size int64) error
	Sync() error
	// Lock locks the file exclusively until Close. It returns a *LockedError if somebody else holds the lock.
	Lock() error
	// Named reports whether the file still has the name by which it was opened. It is false once another process has moved
	// or removed the file, as logrotate does.
	Named() bool
	Close() error
}

// LockedError reports that another run holds the lock on the output.
type LockedError struct{ Path string }

func (e *LockedError) Error() string { return e.Path + " is locked by another run" }

// ExitCode returns EX_TEMPFAIL from sysexits.h, because the lock may be free later.
func (e *LockedError) ExitCode() int { return 75 }

// OS is the Disk of the operating system. If SkipSync is set, all syncs are no-ops.
type OS struct{ SkipSync bool }

// Open implements Disk.
func (d OS) Open(path string) (File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, err
	}
	return osFile{f, d.SkipSync}, nil
}

// Rename implements Disk.
func (OS) Rename(from, to string) error { return os.Rename(from, to) }

// Remove implements Disk.
func (OS) Remove(path string) error { return os.Remove(path) }

// SyncDir implements Disk.
func (d OS) SyncDir(dir string) error {
	if d.SkipSync {
		return nil
	}
	return atomicfile.SyncDir(dir)
}

// PrepareDirSync opens a directory in advance, so that syncing it cannot fail for lack of a file descriptor. The caller must
// call release.
func PrepareDirSync(disk Disk, path string) (sync func() error, release func(), _ error) {
	if d, isOSDisk := disk.(OS); !isOSDisk || d.SkipSync {
		return func() error { return disk.SyncDir(path) }, func() {}, nil
	}
	dir, err := os.Open(path)
	return dir.Sync, func() { _ = dir.Close() }, err
}

// FileOf returns an open file of the operating system as a File.
func FileOf(f *os.File) File { return osFile{File: f} }

// osFile is a File on an OS. It is locked with flock(2).
type osFile struct {
	*os.File
	skipSync bool
}

func (f osFile) Sync() error {
	if f.skipSync {
		return nil
	}
	return f.File.Sync()
}

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f osFile) Lock() error {
	switch err := filelock.Try(f.File, "the sink's path"); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return &LockedError{Path: f.Name()}
	case err != nil:
		return fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return nil
}

// Close releases the lock explicitly and then closes the file. If weir is starting a program at that moment, the child
// process holds a copy of the descriptor from its fork until its exec. That copy would keep the lock alive after a plain
// close, and the next run could find the file locked.
func (f osFile) Close() error {
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = syscall.Flock(int(fd), syscall.LOCK_UN) }) // If this fails, the lock still ends when the last copy is closed.
	}
	return f.File.Close()
}

// Named reports whether the path by which the file was opened still leads to the same inode.
func (f osFile) Named() bool {
	opened, err := f.Stat()
	if err != nil {
		return false
	}
	atPath, err := os.Stat(f.Name())
	return err == nil && os.SameFile(opened, atPath)
}
