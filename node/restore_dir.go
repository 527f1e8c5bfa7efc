package node

import (
	"bytes"
	"io"
	"net/http"
	"os"
	"path/filepath"

	"weir/consensus"
	"weir/internal/backupfile"
	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/failure/exitcode"
	"weir/node/api"
	"weir/node/internal/fullbackup"
)

// RestoreDir writes a backup into the data directory of a node that has not started yet. The node finds the file on
// startup, and restores the cluster from it.
func RestoreDir(dir string, b api.Backup) (api.Restored, error) {
	_, r, err := fullbackup.ReadPlainState(bytes.NewReader(b.State))
	if err != nil {
		return r, err
	}
	return r, stageBackup(dir, stagedStateName, bytes.NewReader(b.State))
}

// RestoreDirInFull is RestoreDir for a full backup.
func RestoreDirInFull(dir string, backup *io.SectionReader) (r api.Restored, err error) {
	if _, err = backupfile.Verify(io.NewSectionReader(backup, 0, backup.Size())); err == nil {
		_, r, err = fullbackup.ReadState(backup)
	}
	if err != nil {
		return r, err
	}
	return r, stageBackup(dir, backupfile.StagedName, backup)
}

// stagedStateName is the name, in a data directory, of a plain backup that the node restores when it starts.
const stagedStateName = "log" + consensus.StagedSuffix

// stageBackup writes the named file into a data directory that has no state.
func stageBackup(dir, name string, content io.Reader) error {
	// `weir up` has one subdirectory per node.
	for _, pattern := range []string{"node.json", "log", stagedStateName, backupfile.StagedName, "*/node.json"} {
		if len(glob.FindIn(dir, pattern)) > 0 {
			return api.Conflict.Errorf("data directory %s is not changed: it already has state, so choose an empty directory", dir)
		}
	}
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = atomicfile.WriteFunc(filepath.Join(dir, name), func(w io.Writer) error {
			_, err := io.Copy(w, content)
			return err
		})
	}
	if err != nil {
		return api.Errorf(http.StatusInternalServerError, exitcode.Disk, "%v", err)
	}
	return nil
}
