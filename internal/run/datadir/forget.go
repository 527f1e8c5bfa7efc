package datadir

// This file is the data directory's part of --from-start.

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"weir/internal/base/exit"
	"weir/internal/base/glob"
	"weir/internal/base/wholefile"
	"weir/internal/state/totals"
	"weir/node/dead"
)

// forgetMark exists while --from-start is at work. A run that finds it completes that work first.
const forgetMark = "from-start"

// forgetText tells the mark from a file of the user.
const forgetText = "weir is starting over. The next run completes that.\n"

// These patterns say what --from-start removes. All else stays, since the directory may hold files of the user.
var (
	forgottenOfRun = []string{"unfinished.json", "unfinished.json.new", storesFile, storesFile + ".new", totals.DirName}
	// node.json is last, since it marks the directory as that of a node.
	forgottenOfNode = []string{
		"log", "log.backlog-*", "dead.db", "state", "whole", "ledgers", "receipts", "postgres", "uploads", "ship",
		"secrets.json", "secrets.json.new", "node.json.new", "node.json",
	}
	keptOfRun = []string{"secret", "pipeline.json", forgetMark}
)

// Forgets reports whether a run has ended in the middle of --from-start.
func (d *Dir) Forgets() bool {
	text, _ := os.ReadFile(filepath.Join(d.Path, forgetMark)) // Mostly there is none.
	return d.Path != "" && string(text) == forgetText
}

// Nodes returns the names of the nodes that have run in the directory.
func (d *Dir) Nodes() (names []string) {
	if d.Path == "" {
		return nil
	}
	for _, path := range glob.In(d.Path, "*/node.json") {
		if _, err := os.Lstat(filepath.Join(filepath.Dir(path), "lock")); err == nil {
			names = append(names, filepath.Base(filepath.Dir(path)))
		}
	}
	return names
}

// BeginForgetting makes sure that no run continues the earlier one from now on, whenever this one is killed. undo takes that back.
// The directory must be locked.
func (d *Dir) BeginForgetting() (undo func(), _ error) {
	if d.Path == "" || d.Forgets() {
		return func() {}, nil
	}
	for _, name := range d.Nodes() {
		if isLocked(filepath.Join(d.Path, name, "lock")) {
			return nil, exit.Errorf(exit.Busy, "node %s still runs in data dir %s: stop it first", name, d.Path)
		}
	}
	path := filepath.Join(d.Path, forgetMark)
	if _, err := os.Lstat(path); err == nil {
		return nil, exit.Errorf(exit.Config, "--from-start needs the name %s for a file of its own: move yours away", path)
	}
	if err := wholefile.Replace(path, []byte(forgetText), true); err != nil {
		return nil, exit.Errorf(exit.Disk, "--data-dir: %w", err)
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

// Forgotten says what Forget has done.
type Forgotten struct {
	Nodes   int      // So many have lost their positions and their state.
	Letters int      // So many dead letters were dropped.
	Others  []string // These paths stay, since weir has not made them.
}

// Forget removes all that earlier runs have left, and ends what BeginForgetting has begun.
func (d *Dir) Forget() (f Forgotten, err error) {
	if d.Path == "" {
		return f, nil
	}
	if shelf, err := OpenShelf(d.Path); err == nil { // Damaged letters go uncounted.
		ids, _ := shelf.IDs(dead.Filter{})
		f.Letters = len(ids)
		shelf.Close()
	}
	nodes := d.Nodes()
	f.Nodes = len(nodes)
	if d.Again || len(nodes) > 0 {
		err = errors.Join(removeListed(d.Path, forgottenOfRun), d.noted.Truncate(0), d.noted.Sync())
	}
	for _, name := range nodes {
		dir := filepath.Join(d.Path, name)
		err = errors.Join(err, removeListed(dir, forgottenOfNode), os.Remove(filepath.Join(dir, "lock")))
		if os.Remove(dir) != nil {
			f.Others = append(f.Others, glob.In(dir, "*")...)
		}
	}
	for _, path := range glob.In(d.Path, "*") {
		if name := filepath.Base(path); !slices.Contains(keptOfRun, name) && !slices.Contains(nodes, name) {
			f.Others = append(f.Others, path)
		}
	}
	if err == nil {
		err = errors.Join(wholefile.SyncDir(d.Path), removeListed(d.Path, []string{forgetMark}))
	}
	if err != nil {
		return f, exit.Errorf(exit.Disk, "--from-start: %w", err)
	}
	d.Again = false
	return f, nil
}

// removeListed removes what fits the patterns, durably and in their order.
func removeListed(dir string, patterns []string) error {
	for _, pattern := range patterns {
		for _, path := range glob.In(dir, pattern) {
			if err := os.RemoveAll(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return wholefile.SyncDir(dir)
}
