package diskio

import (
	"cmp"
	"errors"
	"io"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/platform"
)

// maxIndividualSyncs is the most files and directories that are synced one by one. Beyond that, it is faster to sync
// the entire file system.
const maxIndividualSyncs = 32

// MaxConcurrentFiles is how many files are written concurrently. A disk syncs several files in the time it takes for one.
const MaxConcurrentFiles = 8

// SyncPaths makes the content of files, and the entries of dirs, durable. All must be on the file system of baseDir.
func SyncPaths(disk DirDisk, baseDir string, files, dirs []string) error {
	if _, isOSDisk := disk.(OS); isOSDisk && len(files)+len(dirs) > maxIndividualSyncs {
		if err := platform.SyncFileSystem(baseDir); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	var g errgroup.Group
	g.SetLimit(MaxConcurrentFiles)
	for _, path := range files {
		if disk.Exists(path) {
			g.Go(func() error { return WithFile(disk, path, func(f File, _ int64) error { return f.Sync() }) })
		}
	}
	for _, dir := range dirs {
		g.Go(func() error { return disk.SyncDir(dir) })
	}
	return g.Wait()
}

// WithFile opens or creates a file, calls fn, and closes the file again. A partitioned sink thus holds no open files,
// however many partitions it has.
func WithFile(disk Disk, path string, fn func(f File, size int64) error) error {
	f, err := disk.Open(path)
	if err != nil {
		return err
	}
	size, err := f.Size()
	if err == nil {
		err = fn(f, size)
	}
	closeErr := f.Close()
	return cmp.Or(err, closeErr)
}

// WriteBytes returns a writeContent function that writes data.
func WriteBytes(data []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	}
}

// LockSeries locks all files of a template by means of the lock file hiddenPrefix + ".lock". Closing the result removes that file.
func LockSeries(disk DirDisk, hiddenPrefix, template string) (File, error) {
	dir, path := filepath.Dir(hiddenPrefix), hiddenPrefix+".lock"
	if err := disk.MkdirAll(dir); err != nil {
		return nil, NewDiskError(dir, err)
	}
	f, err := disk.Open(path)
	if err != nil {
		return nil, NewDiskError(template, err)
	}
	// A file that has lost its name was held by another run until after Open. Locking it would keep out no third one.
	if err = f.Lock(); err == nil && !f.Named() {
		err = &LockedError{}
	}
	if err != nil {
		_ = f.Close() // Nothing was written.
		if locked, ok := errors.AsType[*LockedError](err); ok {
			locked.Path = template
		}
		return nil, err
	}
	_, _ = f.WriteAt([]byte("weir locks this file while it writes.\n"), 0) // The text explains the file to people, who might delete an empty one.
	return lockFile{f, disk, path}, nil
}

// lockFile is a locked file that exists only for its lock.
type lockFile struct {
	File
	disk Disk
	path string
}

func (f lockFile) Close() error {
	if f.Named() {
		_ = f.disk.Remove(f.path) // The next run reuses a file that stays.
	}
	return f.File.Close()
}
