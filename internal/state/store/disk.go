package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"weir/internal/base/wait"
	"weir/internal/exitcode"
	"weir/internal/health"
)

const (
	// fullRetry is the pause between two writes to a full disk.
	fullRetry = time.Second
	// giveUpEvery is how often a call that must not wait looks whether the disk is full or hangs.
	giveUpEvery = 100 * time.Millisecond
)

// disk is Pebble's file system and logger. Pebble ends the process when a write fails, so disk never returns such an error. It retries
// while the disk is full. After any other error it blocks Pebble's goroutine for good, which leaves the files as a crash would.
type disk struct {
	vfs.FS
	dir    string
	noSync bool
	log    *slog.Logger
	until  <-chan struct{} // as in Config
	fault  func() error    // likewise

	troubles troubles

	once   sync.Once
	failed chan struct{} // It is closed when err is set.
	err    error
}

// do runs a call of Pebble that writes, and returns early if the disk fails. A write cannot be taken back, so do outlasts ctx.
// But if the disk is full or hangs then, that counts as its failure.
func (d *disk) do(ctx context.Context, call func() error) error {
	if err := d.failure(); err != nil {
		return err
	}
	if d.fault != nil {
		_ = d.await(d.feign) // It only delays the call.
	}
	done := make(chan error, 1)
	go func() { done <- call() }() // It ends with the call.
	ended := cmp.Or(d.until, ctx.Done())
	var look <-chan time.Time
	for {
		select {
		case err := <-done:
			return d.wrap(err)
		case <-d.failed:
			return d.err
		case <-ended:
			ended = nil
			look = time.Tick(giveUpEvery)
		case <-look:
			err := d.troubles.err()
			if err != nil {
				d.fail(err)
			}
		}
	}
}

// feign returns the fault that a test has made.
func (d *disk) feign() error {
	if wait.Poll(d.until) {
		return nil
	}
	return d.fault()
}

// doNow is do for a call that waits for room only with Config.Until.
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
	return health.MarkLocal(diskError{fmt.Errorf("keep state in %s: %w: check that disk, and start weir again", d.dir, err)})
}

type diskError struct{ error }

func (e diskError) Unwrap() error { return e.error }
func (diskError) ExitCode() int   { return exitcode.Disk }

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
	err := d.await(write)
	if err != nil {
		d.halt(err)
	}
}

// await repeats a write while it fails with an error that passes, and the disk has not failed.
func (d *disk) await(write func() error) error {
	end := d.troubles.watch()
	defer func() { end() }()
	err := write()
	if !passes(err) {
		return err
	}
	d.log.Warn("state cannot be written until there is room", "err", err)
	if IsDiskFull(err) {
		end()
		end = d.troubles.lackRoom(err)
	}
	for passes(err) {
		select {
		case <-d.failed:
			return err
		case <-time.After(fullRetry):
		}
		err = write()
	}
	return err
}

// IsDiskFull reports whether an error is that of a full disk.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

func passes(err error) bool {
	return IsDiskFull(err) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.EAGAIN)
}

func (d *disk) Infof(string, ...any) {}

func (d *disk) Errorf(format string, args ...any) {
	d.log.Warn("the store of state reports an error", "err", fmt.Sprintf(format, args...))
}

func (d *disk) Fatalf(format string, args ...any) { d.halt(fmt.Errorf(format, args...)) }

// MkdirAll keeps other users out.
func (d *disk) MkdirAll(dir string, _ fs.FileMode) error {
	return d.await(func() error { return d.FS.MkdirAll(dir, 0o700) })
}

func (d *disk) Rename(old, name string) error {
	return d.await(func() error { return d.FS.Rename(old, name) })
}

func (d *disk) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	defer d.troubles.watch()()
	f, err := d.FS.Open(name, options...)
	if err != nil {
		return nil, err
	}
	return &file{f, d}, nil
}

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

// file is a file or directory of Pebble.
type file struct {
	vfs.File
	disk *disk
}

func (f *file) ReadAt(p []byte, at int64) (int, error) {
	defer f.disk.troubles.watch()()
	return f.File.ReadAt(p, at)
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
	end := f.disk.troubles.watch()
	err := call()
	end()
	if err != nil {
		f.disk.halt(err)
	}
	return nil
}
