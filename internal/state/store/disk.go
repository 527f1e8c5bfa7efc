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

	"weir/internal/base/platform"
	"weir/internal/base/simdisk"
	"weir/internal/base/tempdir"
	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/health"
)

const (
	// writeRetryInterval is the pause between two attempts to write to a full disk.
	writeRetryInterval = time.Second
	// stallPollInterval is how often a canceled write checks whether the disk is full or hung.
	stallPollInterval = 100 * time.Millisecond
)

// guardedFS is the file system and the logger that Pebble is given. Pebble exits the process when a write fails,
// which would stop all of the node's pipelines, so guardedFS never returns such an error to it:
//
//   - While the disk is full, it retries the write.
//   - After any other error, it marks the disk as failed and blocks Pebble's goroutine forever. That leaves the
//     files as a crash would.
//
// Callers enter Pebble through runWrite, which returns the failure to them.
type guardedFS struct {
	vfs.FS
	dir    string
	noSync bool
	log    *slog.Logger
	// shutdown, if not nil, replaces the context of each write: a write waits for a full or hung disk until this
	// channel is closed.
	shutdown <-chan struct{}
	// injectFault, if not nil, lets a test simulate a full disk. It is called before each write.
	injectFault func() error

	monitor diskMonitor

	failOnce sync.Once
	failed   chan struct{} // closed once err is set
	err      error
}

// runWrite runs a Pebble call that writes, and returns early if the disk fails.
//
// The write counts as canceled when d.shutdown is closed or, if that is nil, when ctx is done. A write cannot be
// undone, so runWrite keeps waiting for a canceled one as long as the disk is healthy. If the disk is full or hung,
// runWrite marks it as failed and returns.
func (d *guardedFS) runWrite(ctx context.Context, call func() error) error {
	if err := d.failure(); err != nil {
		return err
	}
	if d.injectFault != nil {
		// Delay the call for as long as the test injects a transient error. Any other injected error is ignored.
		_ = d.retryTransient(d.injectedError)
	}
	done := make(chan error, 1)
	go func() { done <- call() }() // exits when the call returns
	canceled := cmp.Or(d.shutdown, ctx.Done())
	var poll <-chan time.Time
	for {
		select {
		case err := <-done:
			return d.wrapError(err)
		case <-d.failed:
			return d.err
		case <-canceled:
			canceled = nil
			poll = time.Tick(stallPollInterval)
		case <-poll:
			err := d.monitor.stallError()
			if err != nil {
				d.fail(err)
			}
		}
	}
}

// awaitSimulatedSync stands for the sync of a commit on a simulated disk. If that is full or hung, runWrite waits instead.
func (d *guardedFS) awaitSimulatedSync() {
	if d.injectFault == nil || d.injectFault() == nil {
		simdisk.AwaitSync(d.dir)
	}
}

// injectedError returns the error that a test wants to inject, or nil once d.shutdown is closed.
func (d *guardedFS) injectedError() error {
	if wait.Poll(d.shutdown) { // Poll does not block.
		return nil
	}
	return d.injectFault()
}

// runWriteWithoutContext is runWrite for callers that have no context. It passes one that is already canceled, so the
// write waits for a full or hung disk only if d.shutdown is set.
func (d *guardedFS) runWriteWithoutContext(call func() error) error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return d.runWrite(ctx, call)
}

// wrapError turns a Pebble error into one for the user. Once the disk has failed, it returns that first failure
// instead.
func (d *guardedFS) wrapError(err error) error {
	if err == nil {
		return nil
	}
	if first := d.failure(); first != nil {
		return first
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		err = path.Err
	}
	remedy := "check that disk, and start weir again"
	if IsDiskFull(err) && tempdir.Contains(d.dir) {
		remedy = tempdir.Remedy
	}
	// MarkLocal tags the error as specific to this machine. After such an error, the pipeline keeps running if another
	// node can do the work.
	return health.MarkLocal(diskError{fmt.Errorf("store state in %s: %w: %s", d.dir, err, remedy)})
}

// diskError gives an error the exit code for disk problems.
type diskError struct{ error }

func (e diskError) Unwrap() error { return e.error }
func (diskError) ExitCode() int   { return exitcode.Disk }

// fail marks the disk as permanently failed. Only the first error is retained.
func (d *guardedFS) fail(err error) {
	d.failOnce.Do(func() {
		d.err = d.wrapError(err)
		close(d.failed)
	})
}

// failure returns the error with which the disk has failed, or nil.
func (d *guardedFS) failure() error {
	if wait.Poll(d.failed) {
		return d.err
	}
	return nil
}

// failAndBlock marks the disk as failed, and never returns.
func (d *guardedFS) failAndBlock(err error) {
	d.fail(err)
	select {}
}

// retryOrBlock returns once write has succeeded. After a permanent error it never returns.
func (d *guardedFS) retryOrBlock(write func() error) {
	err := d.retryTransient(write)
	if err != nil {
		d.failAndBlock(err)
	}
}

// retryTransient repeats write for as long as it fails with a transient error and the disk has not failed. It
// reports a slow or full disk to the monitor.
func (d *guardedFS) retryTransient(write func() error) error {
	done := d.monitor.trackCall()
	defer func() { done() }()
	err := write()
	if !isTransient(err) {
		return err
	}
	log := d.log
	if IsDiskFull(err) && tempdir.Contains(d.dir) {
		log = log.With("remedy", tempdir.Remedy)
	}
	log.Warn("state cannot be written until disk space is freed", "err", err)
	if IsDiskFull(err) {
		done()
		done = d.monitor.trackFullDisk(err)
	}
	for isTransient(err) {
		select {
		case <-d.failed:
			return err
		case <-time.After(writeRetryInterval):
		}
		err = write()
	}
	return err
}

// IsDiskFull reports whether err means that a disk is full or a quota is exceeded.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

func isTransient(err error) bool {
	return IsDiskFull(err) || platform.IsOutOfDescriptors(err) || errors.Is(err, syscall.EAGAIN)
}

// Infof, Errorf and Fatalf implement Pebble's logger. Informational messages are dropped.
func (d *guardedFS) Infof(string, ...any) {}

func (d *guardedFS) Errorf(format string, args ...any) {
	d.log.Warn("the state store reports an error", "err", fmt.Sprintf(format, args...))
}

func (d *guardedFS) Fatalf(format string, args ...any) { d.failAndBlock(fmt.Errorf(format, args...)) }

// MkdirAll creates directories that other users cannot access.
func (d *guardedFS) MkdirAll(dir string, _ fs.FileMode) error {
	return d.retryTransient(func() error { return d.FS.MkdirAll(dir, 0o700) })
}

func (d *guardedFS) Rename(old, name string) error {
	return d.retryTransient(func() error { return d.FS.Rename(old, name) })
}

func (d *guardedFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	defer d.monitor.trackCall()()
	f, err := d.FS.Open(name, options...)
	if err != nil {
		return nil, err
	}
	return &guardedFile{f, d}, nil
}

func (d *guardedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f := &guardedFile{disk: d}
	d.retryOrBlock(func() (err error) {
		f.File, err = d.FS.Create(name, category)
		return err
	})
	if f.Fd() != vfs.InvalidFd {
		_ = syscall.Fchmod(int(f.Fd()), 0o600) // Not all file systems support permissions.
	}
	return f, nil
}

func (d *guardedFS) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(old, name, category)
	if err != nil {
		return d.Create(name, category)
	}
	return &guardedFile{f, d}, nil
}

func (d *guardedFS) OpenDir(name string) (vfs.File, error) {
	f, err := d.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &guardedFile{f, d}, nil
}

// guardedFile is a file or directory opened by Pebble. Like guardedFS, it never returns a write error.
type guardedFile struct {
	vfs.File
	disk *guardedFS
}

func (f *guardedFile) ReadAt(p []byte, offset int64) (int, error) {
	defer f.disk.monitor.trackCall()()
	return f.File.ReadAt(p, offset)
}

func (f *guardedFile) Write(p []byte) (written int, _ error) {
	f.disk.retryOrBlock(func() error {
		n, err := f.File.Write(p[written:])
		written += n
		return err
	})
	return written, nil
}

// Preallocate does nothing, so that a small state takes little disk space.
func (f *guardedFile) Preallocate(int64, int64) error { return nil }

// SyncTo does nothing. Pebble allows that: as long as SyncTo returns false, Pebble does not assume that any data is
// durable.
func (f *guardedFile) SyncTo(int64) (bool, error) { return false, nil }

func (f *guardedFile) Sync() error     { return f.sync(f.File.Sync) }
func (f *guardedFile) SyncData() error { return f.sync(f.File.SyncData) }

// sync does not retry, because the kernel may have dropped the dirty pages after a failed fsync.
func (f *guardedFile) sync(call func() error) error {
	if f.disk.noSync {
		return nil
	}
	done := f.disk.monitor.trackCall()
	err := call()
	done()
	if err != nil {
		f.disk.failAndBlock(err)
	}
	return nil
}
