package datadir

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/cluster/callerdir"
	"weir/internal/connector"
	"weir/internal/connector/file/perinput"
	"weir/internal/connector/filetable"
	"weir/internal/connector/kinds"
	"weir/internal/dead"
	"weir/internal/failure/exitcode"
	"weir/internal/plan/rerun"
	"weir/internal/state/cachestore"
	"weir/internal/state/upsertcheck"
	"weir/node/api"
)

// resetMarkerFile exists while a reset is in progress. A reset implements --from-start: it deletes what earlier runs
// have stored in the data directory, so that the next run reads all input again.
const resetMarkerFile = "from-start"

// resetMarkerText is the start of the marker. It distinguishes the marker from a user's file with the same name.
const resetMarkerText = "weir is starting over. The next run completes that.\n"

// keptLettersFile holds the time of the last reset that has kept all dead letters, because their input may be gone. Later
// resets no longer know of that input, and must keep the dead letters from before that time.
const keptLettersFile = "weir-kept-letters"

// deadLettersFile is the dead letter database in each node's directory.
const deadLettersFile = "dead.db"

// A reset deletes only files that it knows, because the data directory may also contain the user's own files.
var (
	// topFilesToDelete holds the glob patterns of what a reset deletes at the top level of the data directory.
	topFilesToDelete = []string{"unfinished.json", "unfinished.json.new", inputFilesName, inputFilesName + ".new",
		storesFile, storesFile + ".new", droppedLinesFile, droppedLinesFile + ".new",
		upsertcheck.DirName, limitBlocksFile, limitBlocksFile + ".new"}
	// nodeFilesToDelete holds the glob patterns of what a reset deletes in each node's subdirectory, besides the directories
	// of taps and sinks. node.json comes last, because it is what identifies a directory as that of a node.
	nodeFilesToDelete = []string{
		"log", "log.backlog-*", "log.histories", "log.histories.new", "state", "whole", "receipts", "high-water", "ship",
		"breaker-*.json", "breaker-*.json.new", limitBlocksFile, limitBlocksFile + ".new",
		"secrets.json", "secrets.json.new", callerdir.PositionsDirName, "node.json.new", "node.json",
	}
	// topFilesToKeep lists the files of weir at the top level that survive a reset. Any other file that remains there is
	// reported to the user as unknown.
	topFilesToKeep = []string{"secret", "pipeline.json", resetMarkerFile, pendingUpdateFile, keptLettersFile, cachestore.DirName, filetable.DirName,
		publishedDir, LoadCheckDir}
)

// ResetPending reports whether an earlier run stopped in the middle of --from-start.
func (d *Dir) ResetPending() bool {
	text, _ := os.ReadFile(filepath.Join(d.Path, resetMarkerFile)) // The marker usually does not exist.
	return d.Path != "" && strings.HasPrefix(string(text), resetMarkerText)
}

// BeginReset writes the reset marker. From then on, no run resumes the earlier one, even if this process is killed.
// pending is the work that outlasts the reset. undo removes the marker again. The directory must be locked.
func (d *Dir) BeginReset(pending rerun.PendingUpdate) (undo func(), _ error) {
	path := filepath.Join(d.Path, resetMarkerFile)
	if d.Path == "" {
		return func() {}, nil
	} else if d.ResetPending() {
		return func() {}, atomicfile.Replace(path, encodePending(pending), true)
	}
	for _, name := range d.NodeIDs() {
		if isLocked(filepath.Join(d.Path, name, "lock")) {
			return nil, exitcode.Errorf(exitcode.Busy, "node %s still runs in data directory %s: stop it first", name, d.Path)
		}
	}
	if _, err := os.Lstat(path); err == nil {
		return nil, exitcode.Errorf(exitcode.Config, "--from-start needs the name %s for a file of its own: move yours away", path)
	}
	if err := atomicfile.Replace(path, encodePending(pending), true); err != nil {
		return nil, exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return func() { _ = os.Remove(path) }, nil // If the marker stays, the next run performs the reset.
}

// ResetResult describes what FinishReset did.
type ResetResult struct {
	Nodes                       int // number of nodes whose positions and state were deleted
	DroppedLetters, KeptLetters int // numbers of dead letters
	// Others lists the paths of unknown files, which were kept because no run created them.
	Others []string
}

// FinishReset deletes everything that earlier runs have stored, and then the marker that BeginReset wrote. If
// keepDeadLetters is set, the dead letters are kept, also in later resets.
func (d *Dir) FinishReset(keepDeadLetters bool) (res ResetResult, err error) {
	if d.Path == "" {
		return res, nil
	}
	nodes := d.NodeIDs()
	res.Nodes = len(nodes)
	if res.DroppedLetters, res.KeptLetters, err = d.resetDeadLetters(nodes, keepDeadLetters); err != nil {
		return res, exitcode.Errorf(exitcode.Disk, "--from-start: %w", err)
	}
	if d.Again || len(nodes) > 0 {
		// The directory's lock is on pipeline.json, so that file is only emptied.
		err = errors.Join(removeMatching(d.Path, topFilesToDelete), d.pipelineFile.Truncate(0), d.pipelineFile.Sync())
	}
	// The output journal shares a directory with the response cache. Delete the journal, but keep the cache.
	err = errors.Join(err, cachestore.DeleteJournal(cachestore.DirPath(d.Path)), perinput.RestartAll(d.FileTable()))
	if !keepDeadLetters { // If input is gone, its results cannot be made again, so their names stay protected.
		err = errors.Join(err, filetable.ReleaseNames(d.Path))
	}
	for _, name := range nodes {
		dir := filepath.Join(d.Path, name)
		if !keepDeadLetters && res.KeptLetters == 0 {
			err = errors.Join(err, removeMatching(dir, []string{deadLettersFile, dead.FilesDir}))
		}
		for _, connectorDir := range kinds.NodeDirs() {
			if !keepDeadLetters || connectorDir != connector.LegacyOutputNames {
				err = errors.Join(err, os.RemoveAll(filepath.Join(dir, connectorDir.Name)))
			}
		}
		err = errors.Join(err, removeMatching(dir, nodeFilesToDelete), removeMatching(dir, []string{"lock"}))
		if os.Remove(dir) != nil { // The directory is not empty, so report what remains in it.
			res.Others = append(res.Others, slices.DeleteFunc(glob.FindIn(dir, "*"),
				func(path string) bool {
					return slices.Contains([]string{deadLettersFile, dead.FilesDir, connector.LegacyOutputNames.Name}, filepath.Base(path))
				})...)
		}
	}
	for _, path := range glob.FindIn(d.Path, "*") {
		if name := filepath.Base(path); !slices.Contains(topFilesToKeep, name) && !slices.Contains(nodes, name) {
			res.Others = append(res.Others, path)
		}
	}
	if err == nil {
		err = errors.Join(atomicfile.SyncDir(d.Path), d.endResetMarker())
	}
	if err != nil {
		return res, exitcode.Errorf(exitcode.Disk, "--from-start: %w", err)
	}
	d.Again = false
	return res, nil
}

// resetDeadLetters drops the dead letters whose input is read again, and updates keptLettersFile. If it keeps none, it leaves
// the stores for the caller to delete. A damaged store counts as empty.
func (d *Dir) resetDeadLetters(nodes []string, keepAll bool) (dropped, kept int, _ error) {
	store, err := d.openDeadLettersOf(nodes)
	if err != nil {
		return 0, 0, nil
	}
	defer store.Close()
	letters, _ := store.All(dead.Filter{})
	var obsolete map[string]int
	if !keepAll {
		obsolete, _ = store.IDs(dead.Filter{KeptUntilMS: max(d.LettersKeptAt().UnixMilli(), 0)})
	}
	newest := time.Now()
	for _, l := range letters {
		if l.TimeMS >= newest.UnixMilli() { // The clock of its node is ahead.
			newest = time.UnixMilli(l.TimeMS + 1)
		}
	}
	switch marker := filepath.Join(d.Path, keptLettersFile); {
	case len(obsolete) == len(letters):
		_ = os.Remove(marker) // If the marker stays, a later reset only keeps more than it has to.
	case keepAll:
		err = atomicfile.Replace(marker, newest.AppendFormat(nil, time.RFC3339Nano), true)
	case len(obsolete) > 0:
		_, err = store.Drop(api.Pick{IDs: slices.Collect(maps.Keys(obsolete))})
	}
	return len(obsolete), len(letters) - len(obsolete), err
}

// LettersKeptAt returns the time in keptLettersFile, or the zero time.
func (d *Dir) LettersKeptAt() (at time.Time) {
	text, _ := os.ReadFile(filepath.Join(d.Path, keptLettersFile)) // The file usually does not exist.
	_ = at.UnmarshalText(text)
	return at
}

func (d *Dir) openDeadLettersOf(nodes []string) (*DeadLetters, error) {
	var paths []string
	for _, name := range nodes {
		paths = append(paths, glob.FindIn(filepath.Join(d.Path, name), deadLettersFile)...)
	}
	return openDeadLetterFiles(paths)
}

// removeMatching durably deletes the entries of dir that match the glob patterns, in the order of the patterns.
func removeMatching(dir string, patterns []string) error {
	for _, pattern := range patterns {
		for _, path := range glob.FindIn(dir, pattern) {
			if err := os.RemoveAll(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return atomicfile.SyncDir(dir)
}
