// Package positionfile defines the file that holds the positions of a pipeline outside any Raft log. The caller of a run
// on a cluster keeps its positions there, and a data directory uses it to pass them from one subcommand to another.
package positionfile

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"

	"weir/consensus"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
)

// formatVersion is the version of the file format.
const formatVersion = 1

// Positions is the content of the file. A claim gets a new number when it is restored, so the saved numbers only
// determine the order in which the claims are restored.
type Positions struct {
	Version int                 `json:"version"` // 0 if there is no file
	Claims  []consensus.Claim   `json:"claims"`
	Opened  []consensus.Opening `json:"opened"` // the output files that sinks have already truncated, and must now append to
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
	if err != nil {
		return p, reasoncode.Wrap(reasoncode.NeedsFromStart,
			exitcode.Errorf(exitcode.Disk, "read %s: %w: put it back, or start over with --from-start", path, err))
	}
	if p.Version > formatVersion {
		return p, exitcode.Errorf(exitcode.Config, "%s was written by a newer weir", path)
	}
	return p, nil
}

// Encode returns the text of the file.
func (p Positions) Encode() []byte {
	p.Version = formatVersion
	text, _ := json.Marshal(p) // cannot fail: only strings and numbers
	return text
}
