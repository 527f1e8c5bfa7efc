package write

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/atomicfile"
	"weir/internal/connector/store"
	"weir/stream"
)

// DirectoryConfig says where a sink makes a file of each record. Path and Name are needed.
type DirectoryConfig struct {
	Path string // of the directory, which is made where it is not there
	Name string // of a file: see CheckFileName
	Log  *slog.Logger
}

const (
	// unfinished begins the names of files that are not whole yet.
	unfinished = ".weir-"
	// filesAtOnce is how many files are written at once: a disk syncs several in the time of one.
	filesAtOnce = 8
	// namesMax is how many names a sink remembers, to notice those that are given twice: some 4 MB.
	namesMax = 1 << 17
)

// OpenDirectory returns a sink that writes each record to a file of its own, to the byte. A file has its name when it is
// whole and on the disk, and replaces the one that had the name. So a record that comes twice is the same file.
//
// A record whose name leads out of the directory, or that has no such header as the name needs, is a stream.Poison. Several
// sinks may write to one directory.
func OpenDirectory(cfg DirectoryConfig) (stream.Sink, error) {
	if err := CheckFileName(cfg.Name); err != nil {
		return nil, fmt.Errorf("name %q: %w", cfg.Name, err)
	}
	cfg.Path = filepath.Clean(cfg.Path) // Write compares paths with it.
	if err := os.MkdirAll(cfg.Path, 0o777); err != nil {
		return nil, &DiskError{cfg.Path, fmt.Errorf("the directory cannot be made: %w", newDiskError(cfg.Path, err).Err)}
	}
	sweep(cfg.Path)
	return &directory{cfg: cfg, names: NewCollisionDetector(cfg.Log)}, nil
}

type directory struct {
	store.NoDedup
	cfg   DirectoryConfig
	names CollisionDetector

	mounts sync.Map // directories below that are on another file system, each with a func() that sweeps it once
}

// Write makes the files, and waits for the disk.
func (s *directory) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	files := make(map[string][]byte, len(rs)) // by path: of several records with one name only the last one is written
	for i := range rs {
		name, err := ExpandFileName(s.cfg.Name, &rs[i])
		if err != nil {
			return stream.Poison(err)
		}
		files[filepath.Join(s.cfg.Path, name)] = rs[i].Body
		s.names.Observe(s.cfg.Path, name, rs[i].ID)
	}
	dirs := map[string]bool{s.cfg.Path: true}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(filesAtOnce)
	for path, body := range files {
		for dir := filepath.Dir(path); !dirs[dir]; dir = filepath.Dir(dir) { // A new directory needs its parent synced too.
			dirs[dir] = true
		}
		g.Go(func() error {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			return s.write(path, body)
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for dir := range dirs {
		if err := atomicfile.SyncDir(dir); err != nil {
			return ClassifyDiskError(dir, err)
		}
	}
	return nil
}

// write makes a file. It begins in the top directory, where one sweep finds all that is unfinished. No rename leads from there to another
// file system, so a file on such a one begins in its own directory.
func (s *directory) write(path string, body []byte) error {
	dir := filepath.Dir(path)
	if dir != s.cfg.Path {
		if err := os.MkdirAll(dir, 0o777); err != nil {
			return notNamed(path, err)
		}
	}
	swept, apart := s.mounts.Load(dir)
	if !apart {
		if err := writeVia(s.cfg.Path, path, body); !errors.Is(err, syscall.EXDEV) {
			return err
		}
		swept, _ = s.mounts.LoadOrStore(dir, sync.OnceFunc(func() { sweep(dir) }))
	}
	swept.(func())()
	return writeVia(dir, path, body)
}

// writeVia makes a file under another name in dir, and gives it its own when it is on the disk.
func writeVia(dir, path string, body []byte) error {
	f, err := os.OpenFile(filepath.Join(dir, unfinished+rand.Text()), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return ClassifyDiskError(path, err)
	}
	defer f.Close()                  // Sync has reported any error.
	_ = (systemFile{File: f}).Lock() // Other sinks do not sweep a locked file. If a sweep came first, the rename fails.
	_, err = f.Write(body)
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		_ = os.Remove(f.Name()) // If this fails, a sweep removes it.
		return ClassifyDiskError(path, err)
	}
	if err = os.Rename(f.Name(), path); err != nil {
		_ = os.Remove(f.Name())
		return notNamed(path, err)
	}
	return nil
}

// notNamed is the error of a file that cannot have its name, or whose directory cannot be made.
func notNamed(path string, err error) error {
	if errors.Is(err, fs.ErrNotExist) { // it was removed by others
		return stream.Retry(0, newDiskError(path, err))
	}
	for _, fault := range []error{
		syscall.ENAMETOOLONG, syscall.ENOTDIR, syscall.EISDIR, syscall.EEXIST, syscall.ENOTEMPTY, syscall.EINVAL, syscall.EILSEQ,
	} {
		if errors.Is(err, fault) {
			return stream.Poison(fmt.Errorf("no file can be called %s: %w", path, fault))
		}
	}
	return ClassifyDiskError(path, err)
}

// sweep removes what a sink that was killed has left unfinished: its record comes again, or came to another sink.
func sweep(dir string) {
	entries, _ := os.ReadDir(dir) // what is left is hidden, and harms nobody
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), unfinished) {
			continue
		}
		path := filepath.Join(dir, e.Name())
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			continue
		}
		if (systemFile{File: f}).Lock() == nil {
			_ = os.Remove(path)
		}
		_ = f.Close() // nothing was written
	}
}

// Close sweeps. All that was acked is on the disk.
func (s *directory) Close() error {
	sweep(s.cfg.Path)
	return nil
}
