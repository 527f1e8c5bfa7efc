package datadir

// This file is the data directory's part of --from-start.

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/callerdir"
	"weir/internal/exitcode"
	"weir/internal/responsecache/cachestore"
	"weir/internal/state/upsertcheck"
	"weir/node"
	"weir/node/dead"
)

// forgetMark exists while --from-start is at work. A run that finds it completes that work first.
const forgetMark = "from-start"

// forgetText tells the mark from a file of the user.
const forgetText = "weir is starting over. The next run completes that.\n"

// lettersFile has the dead letters of a node.
const lettersFile = "dead.db"

// These patterns say what --from-start removes. All else stays, since the directory may hold files of the user.
var (
	forgottenOfRun = []string{"unfinished.json", "unfinished.json.new", storesFile, storesFile + ".new", upsertcheck.DirName, blocksFile, blocksFile + ".new"}
	// node.json is last, since it marks the directory as that of a node.
	forgottenOfNode = []string{
		"log", "log.backlog-*", "state", "whole", "ledgers", "receipts", "high-water", "postgres", "uploads", "ship",
		"secrets.json", "secrets.json.new", callerdir.PositionsDirName, "node.json.new", "node.json",
	}
	keptOfRun = []string{"secret", "pipeline.json", forgetMark, cachestore.DirName}
)

// ResetPending reports whether a run has ended in the middle of --from-start.
func (d *Dir) ResetPending() bool {
	text, _ := os.ReadFile(filepath.Join(d.Path, forgetMark)) // Mostly there is none.
	return d.Path != "" && string(text) == forgetText
}

// nodeNames matches the names that run and up give to their nodes.
var nodeNames = regexp.MustCompile(`^` + RunNodeID + `$|-[0-9]+$`)

// NodeIDs returns the names of the nodes that run or up has started in the directory. A node of weir start may have its own directory
// there too, but it has another cluster or another kind of name.
func (d *Dir) NodeIDs() (names []string) {
	if d.Path == "" {
		return nil
	}
	if hasCaller(d.Path) {
		return []string{callerdir.NodeName}
	}
	text, _ := os.ReadFile(d.SecretFile()) // Without it, no cluster fits.
	secret, _ := hex.DecodeString(strings.TrimSpace(string(text)))
	for _, path := range glob.FindIn(d.Path, "*/node.json") {
		dir := filepath.Dir(path)
		_, err := os.Lstat(filepath.Join(dir, "lock"))
		if name := filepath.Base(dir); err == nil && nodeNames.MatchString(name) && clusterIn(path) == node.ClusterOf(secret) {
			names = append(names, name)
		}
	}
	return names
}

// clusterIn returns the cluster that a node.json names, or "" if that cannot be read.
func clusterIn(path string) string {
	text, _ := os.ReadFile(path)
	line, _, _ := bytes.Cut(text, []byte("\n"))
	var identity struct{ Cluster string }
	_ = json.Unmarshal(line, &identity)
	return identity.Cluster
}

// PreviousPipelineName returns the name that the pipeline had in the last run, or "" if that is not known.
func (d *Dir) PreviousPipelineName() string {
	if d.Path == "" {
		return ""
	}
	if left, err := d.load(); err == nil && left.Basis != nil {
		return left.Basis.Pipeline
	}
	return ""
}

// BeginReset makes sure that no run continues the earlier one from now on, whenever this one is killed. undo takes that back.
// The directory must be locked.
func (d *Dir) BeginReset() (undo func(), _ error) {
	if d.Path == "" || d.ResetPending() {
		return func() {}, nil
	}
	for _, name := range d.NodeIDs() {
		if isLocked(filepath.Join(d.Path, name, "lock")) {
			return nil, exitcode.Errorf(exitcode.Busy, "node %s still runs in data dir %s: stop it first", name, d.Path)
		}
	}
	path := filepath.Join(d.Path, forgetMark)
	if _, err := os.Lstat(path); err == nil {
		return nil, exitcode.Errorf(exitcode.Config, "--from-start needs the name %s for a file of its own: move yours away", path)
	}
	if err := atomicfile.Replace(path, []byte(forgetText), true); err != nil {
		return nil, exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return func() { _ = os.Remove(path) }, nil // If it stays, the next run does what this one was asked to do.
}

func isLocked(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close() // That unlocks it.
	return errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// ResetResult says what Forget has done.
type ResetResult struct {
	Nodes   int      // So many have lost their positions and their state.
	Letters int      // So many dead letters were there.
	Others  []string // These paths stay, since no run has made them.
}

// FinishReset removes all that earlier runs have left, and ends what BeginReset has begun. With keepLetters, the dead letters stay.
func (d *Dir) FinishReset(keepLetters bool) (f ResetResult, err error) {
	if d.Path == "" {
		return f, nil
	}
	nodes := d.NodeIDs()
	f.Letters = d.countLetters(nodes)
	f.Nodes = len(nodes)
	if d.Again || len(nodes) > 0 {
		err = errors.Join(removeListed(d.Path, forgottenOfRun), d.noted.Truncate(0), d.noted.Sync())
	}
	err = errors.Join(err, cachestore.DeleteJournal(cachestore.DirPath(d.Path)))
	for _, name := range nodes {
		dir := filepath.Join(d.Path, name)
		if !keepLetters {
			err = errors.Join(err, removeListed(dir, []string{lettersFile}))
		}
		err = errors.Join(err, removeListed(dir, forgottenOfNode), removeListed(dir, []string{"lock"}))
		if os.Remove(dir) != nil {
			f.Others = append(f.Others, slices.DeleteFunc(glob.FindIn(dir, "*"), func(path string) bool { return filepath.Base(path) == lettersFile })...)
		}
	}
	for _, path := range glob.FindIn(d.Path, "*") {
		if name := filepath.Base(path); !slices.Contains(keptOfRun, name) && !slices.Contains(nodes, name) {
			f.Others = append(f.Others, path)
		}
	}
	if err == nil {
		err = errors.Join(atomicfile.SyncDir(d.Path), removeListed(d.Path, []string{forgetMark}))
	}
	if err != nil {
		return f, exitcode.Errorf(exitcode.Disk, "--from-start: %w", err)
	}
	d.Again = false
	return f, nil
}

// countLetters returns how many dead letters some nodes have. Damaged ones go uncounted.
func (d *Dir) countLetters(nodes []string) int {
	var paths []string
	for _, name := range nodes {
		paths = append(paths, glob.FindIn(filepath.Join(d.Path, name), lettersFile)...)
	}
	shelf, err := openShelf(paths)
	if err != nil {
		return 0
	}
	defer shelf.Close()
	ids, _ := shelf.IDs(dead.Filter{})
	return len(ids)
}

// removeListed removes what fits the patterns, durably and in their order.
func removeListed(dir string, patterns []string) error {
	for _, pattern := range patterns {
		for _, path := range glob.FindIn(dir, pattern) {
			if err := os.RemoveAll(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return atomicfile.SyncDir(dir)
}
