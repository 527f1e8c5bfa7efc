package sink

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sync/errgroup"

	"weir/node/spec"
	"weir/stream"
)

// DirectoryConfig says where a sink makes a file of each record. Path and Name are needed.
type DirectoryConfig struct {
	Path string // of the directory, which is made where it is not there
	Name string // of a file: see spec.CheckFileName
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
	if err := spec.CheckFileName(cfg.Name); err != nil {
		return nil, fmt.Errorf("name %q: %w", cfg.Name, err)
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.Path = filepath.Clean(cfg.Path) // Write compares it
	if err := os.MkdirAll(cfg.Path, 0o777); err != nil {
		return nil, &DiskError{cfg.Path, fmt.Errorf("the directory cannot be made: %w", newDiskError(cfg.Path, err).Err)}
	}
	s := &directory{cfg: cfg, names: newNames(cfg.Log)}
	sweep(cfg.Path)
	return s, nil
}

type directory struct {
	unseen
	cfg   DirectoryConfig
	names names

	mounts sync.Map // directories below that are on another file system, each with a func() that sweeps it once
}

// Write makes the files, and waits for the disk.
func (s *directory) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	files := make(map[string][]byte, len(rs)) // by path: of several records with one name only the last one is written
	for i := range rs {
		name, err := fileName(s.cfg.Name, &rs[i])
		if err != nil {
			return stream.Poison(err)
		}
		files[filepath.Join(s.cfg.Path, name)] = rs[i].Body
		s.names.remember(s.cfg.Path, name, rs[i].ID)
	}
	var mu sync.Mutex
	dirs := map[string]bool{s.cfg.Path: true}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(filesAtOnce)
	for path, body := range files {
		g.Go(func() error {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err := s.write(path, body); err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			for dir := filepath.Dir(path); !dirs[dir]; dir = filepath.Dir(dir) { // the name of a new one is in that above
				dirs[dir] = true
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for dir := range dirs {
		if err := (systemDisk{}).SyncDir(dir); err != nil {
			return DiskFailed(dir, err)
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
		return DiskFailed(path, err)
	}
	defer f.Close()                  // after Sync it has nothing to say
	_ = (systemFile{File: f}).Lock() // a sweep of another sink spares it then; where it came first, there is nothing to rename
	_, err = f.Write(body)
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		_ = os.Remove(f.Name()) // else a sweep does it
		return DiskFailed(path, err)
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
	return DiskFailed(path, err)
}

// names notices when a sink gives two records one name.
type names struct {
	log  *slog.Logger
	seed maphash.Seed
	ids  map[uint64]stream.ID // which record has a name, by its hash; nil: there was a warning
}

func newNames(log *slog.Logger) names {
	return names{log, maphash.MakeSeed(), make(map[uint64]stream.ID)}
}

// remember warns once where another record had the name before: the file is only one of the two.
func (s *names) remember(dir, name string, id stream.ID) {
	if s.ids == nil {
		return
	}
	id.Sum = 0 // another attempt may have made another body
	hash := maphash.String(s.seed, name)
	other, has := s.ids[hash]
	switch {
	case has && other != id:
		s.log.Warn("records have the same name, and the last one that is written stays: name the files in another way",
			"directory", dir, "file", name)
		s.ids = nil
	case len(s.ids) < namesMax:
		s.ids[hash] = id
	}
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

// fileName is the name of a record's file: what stands in braces is filled in.
func fileName(name string, r *stream.Record) (string, error) {
	var b strings.Builder
	err := spec.FillFileName(name, func(word string) error {
		value, ok := word, true
		switch word {
		case "id":
			value = hexID(r.ID)
		case "key":
			value, ok = string(r.Key), r.Key != nil
		case "stem":
			value, ok = r.Header["name"]
			if ext := filepath.Ext(value); ext != value {
				value = strings.TrimSuffix(value, ext)
			}
		default:
			value, ok = r.Header[strings.TrimPrefix(word, "header:")]
		}
		if !ok {
			return fmt.Errorf("its file cannot be named %s: it has no %s", name, strings.Replace(word, ":", " ", 1))
		}
		b.WriteString(value)
		return nil
	}, func(text string) { b.WriteString(text) })
	if err != nil {
		return "", err
	}
	switch named := b.String(); {
	case named == "" || strings.HasSuffix(named, "/"):
		return "", fmt.Errorf("its file would have no name: %s is %q", name, named)
	case !filepath.IsLocal(named):
		return "", fmt.Errorf("its file would be outside of the directory: %s is %q", name, named)
	case strings.HasPrefix(filepath.Base(named), unfinished) || strings.ContainsRune(named, 0):
		return "", fmt.Errorf("no file may be called so: %s is %q", name, named)
	default:
		return filepath.Clean(named), nil
	}
}
