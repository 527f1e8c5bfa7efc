package datadir

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/internal/dead"
)

// copyDeadLetter copies a dead letter to another store, together with any file that the first store keeps for it.
func copyDeadLetter(from, to *dead.Store, id string) error {
	l, content, err := from.Get(id)
	if err != nil {
		return err
	}
	missingPath, unpin := to.PinFile(content.Header)
	defer unpin()
	if missingPath != "" {
		if err := copyIfExists(from.FilePath(filepath.Base(missingPath)), missingPath); err != nil {
			return err
		}
	}
	_, err = to.Put(l, content)
	return err
}

// copyIfExists durably copies a file, and creates the directory of the copy.
func copyIfExists(from, to string) error {
	src, err := os.Open(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer src.Close()
	dir := filepath.Dir(to)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := atomicfile.SyncDir(filepath.Dir(dir)); err != nil {
		return err
	}
	return atomicfile.WriteFunc(to, func(w io.Writer) error {
		_, err := io.Copy(w, src)
		return err
	})
}
