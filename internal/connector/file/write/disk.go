package write

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"weir/internal/base/atomicfile"
)

// Disk is the file system as the sink of a file uses it: the system's, unless a simulator brings
// one that loses at a power cut what was not made durable.
type Disk interface {
	// Open opens the file at path for reading and writing, or makes it.
	Open(path string) (File, error)
	Rename(from, to string) error
	Remove(path string) error
	// SyncDir makes the names in a directory survive a power cut (fsync(2): a file's own Sync
	// does not).
	SyncDir(dir string) error
}

// File is an open file of a Disk.
type File interface {
	io.ReaderAt
	io.WriterAt
	Size() (int64, error)
	Truncate(size int64) error
	Sync() error
	// Lock takes the file until Close, or says by a *LockedError that another has it.
	Lock() error
	// Named reports whether the file still has the path that it was opened by.
	Named() bool
	Close() error
}

// LockedError says that another run has the output.
type LockedError struct{ Path string }

func (e *LockedError) Error() string { return e.Path + " is locked by another run" }

// ExitCode is EX_TEMPFAIL of sysexits.h: later it is free.
func (e *LockedError) ExitCode() int { return 75 }

// systemDisk is the file system of this machine. If it is hasty, it skips every sync.
type systemDisk struct{ hasty bool }

func (d systemDisk) Open(path string) (File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, err
	}
	return systemFile{f, d.hasty}, nil
}

func (systemDisk) Rename(from, to string) error { return os.Rename(from, to) }
func (systemDisk) Remove(path string) error     { return os.Remove(path) }

func (d systemDisk) SyncDir(dir string) error {
	if d.hasty {
		return nil
	}
	return atomicfile.SyncDir(dir)
}

type systemFile struct {
	*os.File
	hasty bool
}

func (f systemFile) Sync() error {
	if f.hasty {
		return nil
	}
	return f.File.Sync()
}

func (f systemFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f systemFile) Lock() error {
	switch err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return &LockedError{Path: f.Name()}
	case err != nil:
		return fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return nil
}

// Close unlocks first. A child process shares the lock between its fork and its exec, and would keep the next run out.
func (f systemFile) Close() error {
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = syscall.Flock(int(fd), syscall.LOCK_UN) }) // At worst, the lock ends with the exec.
	}
	return f.File.Close()
}

func (f systemFile) Named() bool {
	ours, err := f.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(f.Name())
	return err == nil && os.SameFile(ours, there)
}
