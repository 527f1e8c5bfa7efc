package diskio

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector/fileseries"
)

// DirDisk extends Disk, the file sink's interface to the file system, with directory operations. A sink needs them
// when it writes a series of files, that is, files whose names come from one template such as
// out/{date}/part-{n}.jsonl. OS implements the interface on the real file system.
type DirDisk interface {
	Disk
	// Exists reports whether path exists, as a file of any type.
	Exists(path string) bool
	// MkdirAll durably creates a directory and any missing parents.
	MkdirAll(dir string) error
	// ListSeries returns the paths below dir, relative to dir, that may belong to the series. Each placeholder is
	// treated as a wildcard, so the result can include unrelated files.
	ListSeries(dir string, s fileseries.Series) []string
}

// Exists implements DirDisk.
func (OS) Exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// MkdirAll implements DirDisk.
func (d OS) MkdirAll(dir string) error {
	parent := filepath.Dir(dir)
	if d.Exists(dir) || parent == dir {
		return nil
	}
	if err := d.MkdirAll(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o777); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return d.SyncDir(parent)
}

// CreateParent creates the directory of a sink's file, if that is missing.
func CreateParent(path string) error {
	if err := (OS{}).MkdirAll(filepath.Dir(path)); err != nil {
		return NewDiskError(path, err)
	}
	return nil
}

// ListSeries implements DirDisk.
func (OS) ListSeries(dir string, s fileseries.Series) (names []string) {
	literals := strings.Split(s.Shown(), "*") // Shown returns the template with a * in place of each placeholder.
	for _, path := range glob.FindIn(dir, glob.JoinByWildcards(literals)) {
		if name, err := filepath.Rel(dir, path); err == nil {
			names = append(names, name)
		}
	}
	return names
}

// IsDirectory reports whether path leads to a directory.
func IsDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}
