package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/internal/failure/exitcode"
	"weir/internal/plan/rerun"
)

// pendingUpdateFile holds the PendingUpdate, after resetMarkerText. A reset marker with that content is renamed to it, so that
// an update either has both its reset and its pending work, or neither.
const pendingUpdateFile = "weir-update"

// encodePending returns the content of pendingUpdateFile, or of a reset marker.
func encodePending(u rerun.PendingUpdate) []byte {
	if u.IsEmpty() {
		return []byte(resetMarkerText)
	}
	text, _ := json.Marshal(u) // cannot fail for these types
	return append([]byte(resetMarkerText), text...)
}

// PendingUpdate returns the work that an update has left, which may be none.
func (d *Dir) PendingUpdate() (u rerun.PendingUpdate, _ error) {
	if d.Path == "" {
		return u, nil
	}
	path := filepath.Join(d.Path, pendingUpdateFile)
	if d.ResetPending() {
		path = filepath.Join(d.Path, resetMarkerFile)
	}
	text, err := os.ReadFile(path)
	if text = bytes.TrimPrefix(text, []byte(resetMarkerText)); err == nil && len(text) > 0 {
		err = json.Unmarshal(text, &u)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return u, exitcode.Errorf(exitcode.Disk, "--data-dir: read %s: %w: delete it, and repeat the update", path, err)
	}
	d.followMove(u.Rebuild)
	return u, nil
}

// SavePendingUpdate durably replaces the work that an update has left.
func (d *Dir) SavePendingUpdate(u rerun.PendingUpdate) (err error) {
	if d.Path == "" {
		return nil
	} else if u.IsEmpty() {
		err = removeMatching(d.Path, []string{pendingUpdateFile})
	} else {
		err = atomicfile.Replace(filepath.Join(d.Path, pendingUpdateFile), encodePending(u), true)
	}
	if err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return nil
}

// endResetMarker removes the reset marker, and makes its content the PendingUpdate.
func (d *Dir) endResetMarker() error {
	u, err := d.PendingUpdate()
	if err != nil {
		return err
	}
	if u.IsEmpty() {
		return removeMatching(d.Path, []string{pendingUpdateFile, resetMarkerFile})
	}
	return atomicfile.Rename(filepath.Join(d.Path, resetMarkerFile), filepath.Join(d.Path, pendingUpdateFile), true)
}
