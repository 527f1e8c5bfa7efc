// Package positionfile defines the file that holds the positions of a pipeline outside any Raft log. The caller of a run
// on a cluster keeps its positions there, and a data directory uses it to pass them from one subcommand to another.
package positionfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"weir/consensus/state"
	"weir/internal/base/atomicfile"
	"weir/internal/base/delta"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/formatversion"
)

// historiesSuffix is added to the file's name for the delta.File that has large read histories.
const historiesSuffix = ".histories"

// Positions is the content of the file. A claim gets a new number when it is restored, so the saved numbers only
// determine the order in which the claims are restored.
type Positions struct {
	Version int             `json:"version"` // 0 if there is no file
	Claims  []state.Claim   `json:"claims"`
	Opened  []state.Opening `json:"opened"` // the output files that sinks have already truncated, and must now append to
	// HistoriesID names the version of the detached read histories.
	HistoriesID uint64 `json:"histories,omitempty"`
}

// Read returns the content of the file at path, or the zero value if there is none.
func Read(path string) (p Positions, _ error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &p)
	}
	if err == nil && p.Version == formatversion.PositionsDetached {
		if text, err = delta.ReadVersion(path+historiesSuffix, p.HistoriesID); err == nil {
			err = state.ClaimLists{&p.Claims}.AttachHistories(text)
		}
	}
	if err != nil {
		return p, reasoncode.Wrap(reasoncode.NeedsFromStart,
			exitcode.Errorf(exitcode.Disk, "read %s: %w: put it back, or start over with --from-start", path, err))
	}
	if p.Version > formatversion.PositionsDetached {
		return p, exitcode.Errorf(exitcode.Config, "%s was written by a newer weir", path)
	}
	return p, nil
}

// Write durably replaces the file at path, unless it has this content already.
func (p Positions) Write(path string) error {
	oldText, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var old Positions
	_ = json.Unmarshal(oldText, &old) // A missing or damaged file refers to no histories.
	p.Version, p.HistoriesID = formatversion.PositionsInline, 0
	if state.HistoryBytes(p.Claims) >= delta.MinValueBytes {
		p.Version = formatversion.PositionsDetached
		p.HistoriesID, err = delta.Store(path+historiesSuffix, state.ClaimLists{&p.Claims}.DetachHistories(), true, old.HistoriesID)
		if err != nil {
			return err
		}
	}
	text, _ := json.Marshal(p) // cannot fail: only strings and numbers
	if bytes.Equal(text, oldText) {
		return atomicfile.SyncDir(filepath.Dir(path)) // The last writer may have failed after its rename.
	}
	return atomicfile.Replace(path, text, true)
}

// Encode returns the text of a file that includes the read histories.
func (p Positions) Encode() []byte {
	p.Version, p.HistoriesID = formatversion.PositionsInline, 0
	text, _ := json.Marshal(p) // cannot fail: only strings and numbers
	return text
}
