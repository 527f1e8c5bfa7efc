package cli

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"weir/internal/base/exit"
	"weir/internal/base/wholefile"
	"weir/node"
	"weir/node/spec"
)

// unfinished is what a run in a data dir leaves to the next one, which must do it in the same way. It is kept in a file from the start of
// a run on, so a run that is killed leaves it too.
type unfinished struct {
	// Flow is a hash of all that the IDs of records follow from. Sinks drop a record that comes again only if it has the same ID.
	// "": no record is in flight.
	Flow string `json:"flow,omitempty"`
	// Sums is a hash of the aggregates that emit at the end of their input; "": none has partial sums.
	Sums string `json:"sums,omitempty"`
}

// unfinishedOf is what a run of a file leaves if it is killed.
func unfinishedOf(f *spec.File) (u unfinished) {
	flow, sums := []any{f.Pipeline.Graph.String()}, []any{}
	for _, r := range f.Pipeline.Roles {
		role := f.Roles[r.Name]
		if flow = append(flow, r.Name, r.Send); role.Step != nil {
			flow = append(flow, role.Step, role.Records)
		}
		if role.IsTotal() && role.Every == 0 {
			sums = append(sums, r.Name, role.Step)
		}
	}
	hash := func(v any) string {
		text, _ := json.Marshal(v) // these can be encoded
		return fmt.Sprintf("%x", sha256.Sum256(text))
	}
	if u.Flow = hash(flow); len(sums) > 0 {
		u.Sums = hash(sums)
	}
	return u
}

// takeOver refuses a file that cannot finish what the last run has left, and otherwise calls run. It notes what is left then.
func (r *localRun) takeOver(run func() error) error {
	if r.cfg.DataDir == "" {
		return run()
	}
	var left unfinished
	path, ours := filepath.Join(r.cfg.DataDir, "unfinished.json"), unfinishedOf(r.spec)
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &left)
	}
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return exit.Errorf(exit.Disk, "--data-dir: read %s: %w", path, err)
	case left.Sums != "" && left.Sums != ours.Sums:
		return r.cfg.cannotGoOn("it has partial sums of an aggregate that this file lacks")
	case left.Flow != "" && left.Flow != ours.Flow:
		return r.cfg.cannotGoOn("it has ended with records in flight, which another graph or step would deliver twice")
	}
	if err := ours.save(path); err != nil {
		return err
	}
	err = run()
	_, failed := errors.AsType[*node.FailedError](err)
	switch {
	case err == nil, errors.Is(err, node.ErrUnreadable):
		ours = unfinished{}
	case (failed || exit.OfProcess(err) == exit.Config) && pipelineOf(r.meter.Status, r.spec.Pipeline.Name).RecordsIn == 0: // it has not begun
		ours = left
	case failed, errors.Is(err, exit.ErrInterrupted) && !r.cut: // the file may have to change, or all was acked
		ours.Flow = ""
	}
	if saveErr := ours.save(path); err == nil {
		return saveErr
	}
	return err
}

// save replaces the file at path.
func (u unfinished) save(path string) error {
	text, _ := json.Marshal(u) // texts can be encoded
	if err := wholefile.Replace(path, text, true); err != nil {
		return exit.Errorf(exit.Disk, "--data-dir: %w", err)
	}
	return nil
}
