package filetable

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/atomicfile"
)

// ownerFileName is the file in DirName that has the OwnerID.
const ownerFileName = "owner"

func (t *Table) ownerPath() string { return filepath.Join(filepath.Dir(t.path), ownerFileName) }

// OwnerID returns the random text by which the table's data directory marks its objects, and creates it if necessary. It outlasts
// a start over and a new name of the pipeline. A table in memory, which t may also be as nil, has another one in each call.
func (t *Table) OwnerID() (string, error) {
	if t == nil || t.path == "" {
		return rand.Text(), nil
	}
	id, err := os.ReadFile(t.ownerPath())
	if errors.Is(err, fs.ErrNotExist) {
		id, err = t.createOwnerID()
	}
	if err != nil {
		return "", fmt.Errorf("identify the data directory: %w", err)
	}
	return string(id), nil
}

// createOwnerID holds the lock of the table, so that the processes of a run agree.
func (t *Table) createOwnerID() ([]byte, error) {
	var createErr error
	err := t.Update(func(*Tx) {
		if _, err := os.Stat(t.ownerPath()); err != nil {
			createErr = atomicfile.Replace(t.ownerPath(), fmt.Appendf(nil, "%d-%s", time.Now().UnixNano(), rand.Text()), true)
		}
	})
	if err = errors.Join(err, createErr); err != nil {
		return nil, err
	}
	return os.ReadFile(t.ownerPath())
}

// MarkedSince returns when an OwnerID was created, in Unix nanoseconds. The objects of earlier outputs have no mark.
func MarkedSince(ownerID string) int64 {
	text, _, _ := strings.Cut(ownerID, "-")
	nanoseconds, _ := strconv.ParseInt(text, 10, 64) // 0 for a table in memory
	return nanoseconds
}
