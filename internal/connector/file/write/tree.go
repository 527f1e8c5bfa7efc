package write

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector/fileseries"
)

// tree is a Disk with directories, as a series needs it.
type tree interface {
	Disk
	// Exists reports whether anything has that path.
	Exists(path string) bool
	// MkdirAll makes a directory and those above it, so that they survive a power cut.
	MkdirAll(dir string) error
	// Find returns the paths below dir that may belong to a series, relative to dir.
	Find(dir string, s fileseries.Series) []string
}

func (systemDisk) Exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func (d systemDisk) MkdirAll(dir string) error {
	above := filepath.Dir(dir)
	if d.Exists(dir) || above == dir {
		return nil
	}
	if err := d.MkdirAll(above); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o777); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return d.SyncDir(above)
}

func (systemDisk) Find(dir string, s fileseries.Series) (names []string) {
	parts := strings.Split(s.Shown(), "*")
	for i := range parts {
		parts[i] = glob.Quote(parts[i])
	}
	for _, path := range glob.FindIn(dir, strings.Join(parts, "*")) {
		if name, err := filepath.Rel(dir, path); err == nil {
			names = append(names, name)
		}
	}
	return names
}
