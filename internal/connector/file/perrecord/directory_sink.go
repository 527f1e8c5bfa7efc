// Package perrecord stores each record under a name of its own. It has the directory sink, and what that shares with the S3
// sink: the templates for names, and the claims that keep two inputs from replacing each other's results (ClaimNames).
package perrecord

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/atomicfile"
	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/store"
	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
	"weir/stream"
)

// DirectoryConfig configures a sink that writes one file per record. Path and Name are required.
type DirectoryConfig struct {
	Path string // the directory, which is created if it does not exist
	Name string // the template for file names; see CheckFileName
	Log  *slog.Logger
}

const (
	// tempFilePrefix starts the names of files that are still being written.
	tempFilePrefix = ".weir-"
	// maxTrackedNames is how many file names a sink tracks in order to warn of collisions, in which two different records
	// get the same file name. The names take about 4 MB.
	maxTrackedNames = 1 << 17
)

// OpenDirectory returns a sink that writes the exact bytes of each record to a separate file. A file is written under a
// temporary name, synced, and then renamed over any existing file of its final name. A redelivered record therefore
// rewrites the same file, and the sink needs no deduplication state. Several sinks may write to the same directory.
//
// A record is rejected with stream.Poison if its file name leads out of the directory, or if it lacks a header that the
// name template requires.
func OpenDirectory(cfg DirectoryConfig) (stream.Sink, error) {
	if err := CheckFileName(cfg.Name); err != nil {
		return nil, fmt.Errorf("name %q: %w", cfg.Name, err)
	}
	cfg.Path = filepath.Clean(cfg.Path) // Write compares paths with it.
	if err := os.MkdirAll(cfg.Path, 0o777); err != nil {
		return nil, &diskio.DiskError{Path: cfg.Path, Err: fmt.Errorf("the directory cannot be created: %w", diskio.NewDiskError(cfg.Path, err).Err)}
	}
	removeStaleTempFiles(cfg.Path)
	return &directorySink{cfg: cfg, collisions: NewCollisionDetector(cfg.Log)}, nil
}

// directorySink writes one file per record. See OpenDirectory.
type directorySink struct {
	store.NoDedup
	cfg          DirectoryConfig
	collisions   CollisionDetector
	searchedDirs map[string]bool // the subdirectories from which leftovers have been removed
}

// ConsumesFileRefs implements fileref.Consumer.
func (*directorySink) ConsumesFileRefs() bool { return true }

// Write creates a file for each record, and returns once all of them are durable. It ignores the update to the dedup
// set (stream.Seen).
func (s *directorySink) Write(ctx context.Context, records []stream.Record, _ stream.Seen) error {
	files := make(map[string]*stream.Record, len(records)) // by path; of several records with the same name, the last one wins
	subdirs := make(map[string]bool)
	for i := range records {
		name, err := ExpandFileName(s.cfg.Name, &records[i])
		if err != nil {
			return stream.Poison(err)
		}
		files[filepath.Join(s.cfg.Path, name)] = &records[i]
		s.collisions.Observe(s.cfg.Path, name, records[i].ID)
		if dir := filepath.Dir(name); dir != "." {
			subdirs[dir] = true
		}
	}
	defer s.enterSubdirs(subdirs)()
	dirs := map[string]bool{s.cfg.Path: true}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(diskio.MaxConcurrentFiles)
	for path, record := range files {
		for dir := filepath.Dir(path); !dirs[dir]; dir = filepath.Dir(dir) { // A new directory needs its parent synced too.
			dirs[dir] = true
		}
		g.Go(func() error {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			return s.writeFile(ctx, path, record)
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for dir := range dirs {
		if err := atomicfile.SyncDir(dir); err != nil {
			return diskio.ClassifyDiskError(dir, err)
		}
	}
	return nil
}

// writeFile atomically creates or replaces one file. The temporary file is in the same directory, because a file inherits
// its group and its ACL only where it is created.
func (s *directorySink) writeFile(ctx context.Context, path string, r *stream.Record) error {
	dir := filepath.Dir(path)
	if dir != s.cfg.Path {
		if err := os.MkdirAll(dir, 0o777); err != nil {
			return classifyNameError(path, err)
		}
	}
	f, setModTime, err := createTempFile(dir, r)
	if err != nil {
		return diskio.ClassifyDiskError(path, err)
	}
	defer f.Close() // Sync has already reported any write error.
	// Lock the file until it is closed, so that other sinks do not remove it as stale. Locking fails if another sink is
	// already removing it. That error can be ignored, because the rename below then fails too, and the write is retried.
	_ = diskio.FileOf(f).Lock()
	if scope := largefile.ScopeOf(ctx); scope != nil && fileref.In(r.Header) {
		err = s.saveFileRef(ctx, scope, r.Header, f)
	} else {
		_, err = f.Write(r.Body)
	}
	if err == nil {
		setModTime()
		err = f.Sync()
	}
	if err != nil {
		_ = os.Remove(f.Name())                            // If this fails, removeStaleTempFiles cleans up later.
		if ctx.Err() != nil || stream.ExitCode(err) != 0 { // The disk is not at fault.
			return err
		}
		return diskio.ClassifyDiskError(path, err)
	}
	if err = os.Rename(f.Name(), path); err != nil {
		_ = os.Remove(f.Name())
		return classifyNameError(path, err)
	}
	return nil
}

// saveFileRef stores the file to which a record refers, compressed if the sink's name says so.
func (s *directorySink) saveFileRef(ctx context.Context, scope *largefile.Scope, header map[string]string, f *os.File) error {
	format := textformat.FormatOf(s.cfg.Name, "")
	if !format.IsCompressed() {
		return scope.SaveAs(ctx, header, f)
	}
	w := format.CompressingWriter(f)
	if err := scope.CopyTo(ctx, header, w); err != nil {
		return err
	}
	return w.Flush()
}

// classifyNameError classifies a failure to rename a file to path or to create its directory. An impossible name is the
// record's fault, a missing file is worth a retry, and anything else is a disk error.
func classifyNameError(path string, err error) error {
	if errors.Is(err, fs.ErrNotExist) { // Another process removed the temporary file or the directory.
		return stream.Retry(0, diskio.NewDiskError(path, err)) // A delay of 0 lets the caller choose when to retry.
	}
	for _, errno := range []error{
		syscall.ENAMETOOLONG, syscall.ENOTDIR, syscall.EISDIR, syscall.EEXIST, syscall.ENOTEMPTY, syscall.EINVAL, syscall.EILSEQ,
	} {
		if errors.Is(err, errno) {
			return stream.Poison(fmt.Errorf("invalid file name %s: %w", path, errno))
		}
	}
	return diskio.ClassifyDiskError(path, err)
}

// Close removes stale temporary files. Every acked record is already durable.
func (s *directorySink) Close() error {
	removeStaleTempFiles(s.cfg.Path)
	return nil
}

// DirectoryRejectFunc returns a function that predicts, without touching the disk, which records a directory sink with
// this file name template would reject. It returns nil if the template cannot be parsed.
func DirectoryRejectFunc(template string) connector.RejectFunc {
	if CheckFileName(template) != nil { // The template contains a variable, such as ${X}, that has not been expanded yet.
		return nil
	}
	// A file name belongs to an entire record, so the sink never rejects individual lines.
	return connector.RejectWholeRecord(func(r *stream.Record) error {
		_, err := ExpandFileName(template, r)
		return err
	})
}
