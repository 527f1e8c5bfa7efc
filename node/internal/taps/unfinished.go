package taps

// A scheduled program starts over in each run. If the last run ended after only some of its lines were stored or had
// had their side effects, the next one may repeat them. The run history cannot tell that from a program that failed before it
// printed anything, so the tap's node records the fact:
//
//  1. Before the first record of a run, it stores a mark with the pipeline's version.
//  2. It removes the mark when the program has succeeded, and all records are acked, or when the run ends without a delivery.
//  3. A run that finds the mark of its own version fails. Applying the failed pipeline is the user's confirmation, and
//     gives it a new version.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/internal/connector"
	"weir/stream"
	"weir/stream/send"
)

const unfinishedMarkFile = "unfinished"

// guardScheduledProgram takes step 3, and prepares cfg for step 1. It does nothing for any other kind of tap.
func (t *Reader) guardScheduledProgram(cfg *send.SourceConfig, harm connector.RepeatHarm) error {
	isHarmless := harm.SideEffect == "" && harm.Doubled == ""
	if !t.caps.ReadsOnce || !t.IsScheduled || isHarmless {
		return nil
	}
	p := t.pipeline()
	version := fmt.Sprintln(p.Created, p.Version)
	cfg.OnFirst = func(context.Context, stream.Position) error { return t.storeUnfinishedMark(version) }
	if mark, err := t.loadUnfinishedMark(); mark != version {
		return err
	}
	harm.Confirmation = "confirm with weir apply"
	const cause = "it starts over after an unfinished run"
	return rejectionError(cmp.Or(harm.RejectRepeat(cause), harm.RejectDoubling(cause)))
}

// clearUnfinishedMark takes step 2.
func (t *Reader) clearUnfinishedMark() error {
	if _, isMarked := t.unfinishedMarks.Load(t.Key); !isMarked {
		return nil
	}
	defer t.unfinishedMarks.Delete(t.Key)
	return t.storeUnfinishedMark("")
}

// roleFilePath returns the path of a small file that a tap keeps in the data directory, or "" if there is no such directory.
func (t *Reader) roleFilePath(name string) string {
	if t.DataDir == "" {
		return ""
	}
	return filepath.Join(t.DataDir, connector.ReadHistories.Name, t.Key.Pipeline, t.Key.Role, name)
}

func (t *Reader) storeUnfinishedMark(mark string) error {
	t.unfinishedMarks.Store(t.Key, mark)
	return t.storeRoleFile(unfinishedMarkFile, mark)
}

// storeRoleFile does nothing without a data directory.
func (t *Reader) storeRoleFile(name, content string) error {
	if t.DataDir == "" {
		return nil
	}
	return storeFile(t.roleFilePath(name), content)
}

// storeFile durably replaces the file at path, and creates its directory.
func storeFile(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Replace(path, []byte(content), true)
}

// loadUnfinishedMark returns "" if there is no mark.
func (t *Reader) loadUnfinishedMark() (string, error) {
	if t.DataDir == "" {
		stored, _ := t.unfinishedMarks.Load(t.Key)
		mark, _ := stored.(string)
		return mark, nil
	}
	mark, err := os.ReadFile(t.roleFilePath(unfinishedMarkFile))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(mark), err
}
