package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"weir/internal/base/exit"
	"weir/internal/base/health"
)

// fullRetry is the pause between two writes to a full disk.
const fullRetry = time.Second

// disk is Pebble's file system and logger. Pebble ends the process when a write fails, so disk never returns such an error. It retries
// while the disk is full. After any other error it blocks Pebble's goroutine for good, which leaves the files as a crash would.
type disk struct {
	vfs.FS
	dir    string
	noSync bool
	log    *slog.Logger
	full   chan error // A write offers its error here while it waits for room.

	once   sync.Once
	failed chan struct{} // It is closed when err is set.
	err    error
}

// do runs a call of Pebble that writes, and returns early if the disk fails. A write cannot be taken back, so do outlasts ctx.
// But if the disk is full then, that counts as its failure.
func (d *disk) do(ctx context.Context, call func() error) error {
	if err := d.failure(); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- call() }() // It ends with the call.
	var full <-chan error
	for ended := ctx.Done(); ; {
		select {
		case err := <-done:
			return d.wrap(err)
		case <-d.failed:
			return d.err
		case <-ended:
			ended = nil
			full = d.full
		case err := <-full:
			d.fail(err)
		}
	}
}

// doNow is do for a call that must not wait for room.
func (d *disk) doNow(call func() error) error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return d.do(ctx, call)
}

// wrap makes an error of Pebble one for the user.
func (d *disk) wrap(err error) error {
	if err == nil {
		return nil
	}
	if first := d.failure(); first != nil {
		return first
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		err = path.Err
	}
	return health.Local(diskError{fmt.Errorf("keep state in %s: %w: check that disk, and start weir again", d.dir, err)})
}

type diskError struct{ error }

func (e diskError) Unwrap() error { return e.error }
func (diskError) ExitCode() int   { return exit.Disk }

func (d *disk) fail(err error) {
	d.once.Do(func() {
		d.err = d.wrap(err)
		close(d.failed)
	})
}

func (d *disk) failure() error {
	select {
	case <-d.failed:
		return d.err
	default:
		return nil
	}
}

// halt fails the disk, and never returns.
func (d *disk) halt(err error) {
	d.fail(err)
	select {}
}

// retry returns when write has succeeded.
func (d *disk) retry(write func() error) {
	for first := true; ; first = false {
		err := write()
		if err == nil {
			return
		}
		passes := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EMFILE)
		if !passes {
			d.halt(err)
		}
		if first {
			d.log.Warn("state cannot be written: its roles wait until there is room", "err", err)
		}
		select {
		case d.full <- err:
			d.halt(err)
		case <-d.failed:
			d.halt(err)
		case <-time.After(fullRetry):
		}
	}
}

func (d *disk) Infof(string, ...any) {}

func (d *disk) Errorf(format string, args ...any) {
	d.log.Warn("the store of state reports an error", "err", fmt.Sprintf(format, args...))
}

func (d *disk) Fatalf(format string, args ...any) { d.halt(fmt.Errorf(format, args...)) }

// MkdirAll keeps other users out.
func (d *disk) MkdirAll(dir string, _ fs.FileMode) error { return d.FS.MkdirAll(dir, 0o700) }

func (d *disk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f := &file{disk: d}
	d.retry(func() (err error) {
		f.File, err = d.FS.Create(name, category)
		return err
	})
	if f.Fd() != vfs.InvalidFd {
		_ = syscall.Fchmod(int(f.Fd()), 0o600) // Not all file systems have modes.
	}
	return f, nil
}

func (d *disk) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(old, name, category)
	if err != nil {
		return d.Create(name, category)
	}
	return &file{f, d}, nil
}

func (d *disk) OpenDir(name string) (vfs.File, error) {
	f, err := d.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &file{f, d}, nil
}

// file is a file or directory that Pebble writes.
type file struct {
	vfs.File
	disk *disk
}

func (f *file) Write(p []byte) (written int, _ error) {
	f.disk.retry(func() error {
		n, err := f.File.Write(p[written:])
		written += n
		return err
	})
	return written, nil
}

// Preallocate does nothing, so that little state takes little room.
func (f *file) Preallocate(int64, int64) error { return nil }

// SyncTo is only a hint to begin writing, since it does not report a full sync.
func (f *file) SyncTo(int64) (bool, error) { return false, nil }

func (f *file) Sync() error     { return f.sync(f.File.Sync) }
func (f *file) SyncData() error { return f.sync(f.File.SyncData) }

// sync does not retry: after a failed fsync, the kernel may have dropped the pages.
func (f *file) sync(call func() error) error {
	if f.disk.noSync {
		return nil
	}
	if err := call(); err != nil {
		f.disk.halt(err)
	}
	return nil
}
