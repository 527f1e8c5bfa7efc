package write

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/base/series"
)

// tree is a Disk with directories, as a series needs it.
type tree interface {
	Disk
	// Has reports whether anything has that path.
	Has(path string) bool
	// MakeDir makes a directory and those above it, so that they survive a power cut.
	MakeDir(dir string) error
	// Find returns the paths below dir that may belong to a series, relative to dir.
	Find(dir string, s series.Series) []string
}

func (systemDisk) Has(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func (d systemDisk) MakeDir(dir string) error {
	above := filepath.Dir(dir)
	if d.Has(dir) || above == dir {
		return nil
	}
	if err := d.MakeDir(above); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o777); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return d.SyncDir(above)
}

func (systemDisk) Find(dir string, s series.Series) (names []string) {
	parts := strings.Split(s.Shown(), "*")
	for i := range parts {
		parts[i] = glob.Quote(parts[i])
	}
	for _, path := range glob.In(dir, strings.Join(parts, "*")) {
		if name, err := filepath.Rel(dir, path); err == nil {
			names = append(names, name)
		}
	}
	return names
}
