package datadir

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"

	"weir/internal/base/delta"
)

const (
	// maxInlineInputFiles is how many input files unfinished.json lists itself. Each run writes that list.
	maxInlineInputFiles = 1000
	// inputFilesName names the delta.File for longer lists. It outlasts a run, so that the next one writes only changes.
	inputFilesName = "unfinished.files"
)

// storedResumeState is a resumeState as unfinished.json has it.
type storedResumeState struct {
	resumeState
	// FilesOrID replaces Files. It is that object, or the ID of its version.
	FilesOrID json.RawMessage `json:"files,omitempty"`
}

func (s storedResumeState) filesID() (id uint64, hasID bool) {
	id, err := strconv.ParseUint(string(s.FilesOrID), 10, 64)
	return id, err == nil
}

// encodeResumeState returns the text of unfinished.json, once a long list of files that it refers to is durable.
func (d *Dir) encodeResumeState(s resumeState) ([]byte, error) {
	stored := storedResumeState{resumeState: s}
	if len(s.Files) > 0 {
		stored.FilesOrID, _ = json.Marshal(s.Files) // cannot fail: only strings and numbers
	}
	if len(s.Files) > maxInlineInputFiles {
		var old storedResumeState
		text, _ := os.ReadFile(d.resumeStatePath())
		_ = json.Unmarshal(text, &old) // A missing or damaged file refers to no list.
		oldID, _ := old.filesID()
		id, err := delta.Store(filepath.Join(d.Path, inputFilesName), stored.FilesOrID, true, oldID)
		if err != nil {
			return nil, err
		}
		stored.FilesOrID = strconv.AppendUint(nil, id, 10)
	}
	return json.Marshal(stored)
}

// decodeResumeState is the inverse of encodeResumeState.
func (d *Dir) decodeResumeState(text []byte) (resumeState, error) {
	var stored storedResumeState
	err := json.Unmarshal(text, &stored)
	if id, hasID := stored.filesID(); hasID && err == nil {
		stored.FilesOrID, err = delta.ReadVersion(filepath.Join(d.Path, inputFilesName), id)
	}
	if err == nil && len(stored.FilesOrID) > 0 {
		err = json.Unmarshal(stored.FilesOrID, &stored.Files)
	}
	return stored.resumeState, err
}
