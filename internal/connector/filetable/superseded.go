package filetable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// IsSuperseded reports whether a tap has finished a later version of a file. An output that has replaced its own input is
// no such version.
func (tx *Tx) IsSuperseded(tap, path string, version Version) bool {
	row := tx.Input(tap, path)
	if version.Digest == 0 || row.Status != Done || !row.Supersedes(version) {
		return false
	}
	inPlace, _ := tx.Output(path)
	return inPlace.ContentDigest != row.Digest
}

// IsStale reports whether only an earlier version of a tap's file has made an output.
func (tx *Tx) IsStale(tap string, out Output) bool {
	return tx.IsSuperseded(tap, out.Source, out.Version) && out.Location != out.Source
}

// IsGone reports whether location is the path of a local file which does not exist.
func IsGone(location string) bool {
	_, err := os.Lstat(location)
	return filepath.IsAbs(location) && errors.Is(err, fs.ErrNotExist)
}

// ModTime returns when the table was last written, or the zero time if it has no file.
func (t *Table) ModTime() time.Time {
	info, err := os.Stat(t.path)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}
