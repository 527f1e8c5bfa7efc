package assemble

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"weir/internal/plan/rerun"
	"weir/internal/record/brokermsg"
	"weir/stream"
)

// ResumeStateFile is the file in a run's data directory that has the plan's fingerprint. Package datadir writes it before
// any node starts.
const ResumeStateFile = "unfinished.json"

// configureInsertedStep makes the step label its outputs if the run's fingerprint has rerun.StoredRole.Inserted for it.
func (b *roleBuilder) configureInsertedStep() error {
	if b.runDir() == "" || !slices.Contains(rerun.InsertableSteps(b.plan), b.name) {
		return nil
	}
	basis, err := ReadRunBasis(b.runDir())
	if basis.Roles[b.name].Inserted {
		b.result.OutputHeader = withInputID
	}
	return err
}

// ReadRunBasis returns the fingerprint of the run that has begun in a data directory, or zero if there is none.
func ReadRunBasis(runDir string) (rerun.Fingerprint, error) {
	var state struct{ Basis rerun.Fingerprint }
	path := filepath.Join(runDir, ResumeStateFile)
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return state.Basis, fmt.Errorf("read %s: %w", path, err)
	}
	return state.Basis, nil
}

// withInputID returns a copy of an output's headers, with brokermsg.HeaderInputID added.
func withInputID(input *stream.Record, header map[string]string, _ time.Time) map[string]string {
	labeled := make(map[string]string, len(header)+1)
	maps.Copy(labeled, header)
	labeled[brokermsg.HeaderInputID] = brokermsg.FormatInputID(input.ID.Path, input.ID.Sum)
	return labeled
}
