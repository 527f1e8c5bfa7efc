package runner

// A scheduled program starts over in each run. If the last run ended after only some of its lines had had their side
// effects, the next one may repeat them. The run history cannot tell that from a program that failed before it printed
// anything, so the tap's node records the fact:
//
//  1. Before the first record of a run, it stores a mark with the pipeline's version.
//  2. It removes the mark when the program has succeeded, and all records are acked.
//  3. A run that finds the mark of its own version fails. Applying the failed pipeline is the user's confirmation, and
//     gives it a new version.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/internal/connector"
	"weir/stream"
)

const unfinishedMarkFile = "unfinished"

// guardScheduledProgram takes step 3, and prepares cfg for step 1. It does nothing for any other kind of tap.
func (rr *roleRunner) guardScheduledProgram(cfg *stream.SourceConfig, harm connector.RepeatHarm) error {
	if !rr.caps.ReadsOnce || rr.scheduledRunID == 0 || harm.SideEffect == "" {
		return nil
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	version := fmt.Sprintln(p.Created, p.Version)
	cfg.OnFirst = func(context.Context, stream.Position) error { return rr.storeUnfinishedMark(version) }
	if mark, err := rr.loadUnfinishedMark(); mark != version {
		return err
	}
	harm.Confirmation = "confirm with weir apply"
	return rejectionError(harm.RejectRepeat("it starts over after an unfinished run"))
}

// clearUnfinishedMark takes step 2.
func (rr *roleRunner) clearUnfinishedMark() error {
	if _, isMarked := rr.unfinishedMarks.Load(rr.key); !isMarked {
		return nil
	}
	defer rr.unfinishedMarks.Delete(rr.key)
	return rr.storeUnfinishedMark("")
}

// roleFilePath returns the path of a small file that a tap keeps in the data directory, or "" if there is no such directory.
func (rr *roleRunner) roleFilePath(name string) string {
	if rr.DataDir == "" {
		return ""
	}
	return filepath.Join(rr.DataDir, connector.ReadHistories.Name, rr.key.Pipeline, rr.key.Role, name)
}

func (rr *roleRunner) storeUnfinishedMark(mark string) error {
	rr.unfinishedMarks.Store(rr.key, mark)
	return rr.storeRoleFile(unfinishedMarkFile, mark)
}

// storeRoleFile does nothing without a data directory.
func (rr *roleRunner) storeRoleFile(name, content string) error {
	path := rr.roleFilePath(name)
	if path == "" {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Replace(path, []byte(content), true)
}

// loadUnfinishedMark returns "" if there is no mark.
func (rr *roleRunner) loadUnfinishedMark() (string, error) {
	if rr.DataDir == "" {
		stored, _ := rr.unfinishedMarks.Load(rr.key)
		mark, _ := stored.(string)
		return mark, nil
	}
	mark, err := os.ReadFile(rr.roleFilePath(unfinishedMarkFile))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(mark), err
}
