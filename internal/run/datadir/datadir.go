// Package datadir is the data directory of `weir run` and `weir up`: its lock, its dead letters, and what a run leaves to the next one.
// It starts no node. ../DESIGN.md lists its files.
package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"weir/internal/callerdir"
	"weir/internal/exitcode"
	"weir/internal/plan"
)

// RunNodeID is the name of the one node of `run`. No node of `up` has it, since their names end in a number.
const RunNodeID = "run"

// Dir is the data directory of one run. One goroutine uses it.
type Dir struct {
	Path  string // If it is "", nothing is kept, and the methods do nothing.
	Again bool   // An earlier run has used it.

	plan       *plan.Plan
	noted      *os.File   // It is the lock. It holds the pipeline that the nodes' log has, or nothing if that is not known.
	left, ours unfinished // The last run has left the first, and this one leaves the second if it is killed.
	repeats    string     // It says why this run may store lines twice, if its input turns out to be finite.
}

// New returns the directory at path for a run of p. It changes nothing. It refuses one that another verb has made: what a tap has read
// is noted under the name of its node, so other nodes would read it all again.
func New(path string, p *plan.Plan) (*Dir, error) {
	entries, _ := os.ReadDir(path) // Lock tells what is wrong with the directory.
	for _, e := range entries {
		owner := verbOf(path, e.Name())
		if owner != "" && owner != verbs[p.RunMode().Place] {
			return nil, exitcode.Errorf(exitcode.Config, "data dir %s belongs to weir %s: go on with that command, or choose another directory", path, owner)
		}
	}
	return &Dir{Path: path, plan: p}, nil
}

// verbs has the command that runs a pipeline at each place.
var verbs = map[plan.ExecutionTarget]string{
	plan.LongRunning: "start", plan.SingleNode: "run", plan.LocalProcesses: "up", plan.RemoteCluster: "run with --join or --on",
}

// verbOf returns the command that has made an entry of a directory, or "" if that does not show.
func verbOf(dir, name string) string {
	_, err := os.Lstat(filepath.Join(dir, name, "node.json"))
	switch {
	case name == "node.json", name == "log.restore": // weir cluster restore leaves the second one
		return verbs[plan.LongRunning]
	case name == callerdir.NodeName && hasCaller(dir):
		return verbs[plan.RemoteCluster]
	case err != nil:
		return ""
	case name == RunNodeID:
		return verbs[plan.SingleNode]
	}
	return verbs[plan.LocalProcesses]
}

// SecretFile is where the cluster's secret is kept.
func (d *Dir) SecretFile() string { return filepath.Join(d.Path, "secret") }

// Lock takes the directory for this process until Unlock, and sets Again.
func (d *Dir) Lock() error {
	if d.Path == "" {
		return nil
	}
	if err := os.MkdirAll(d.Path, 0o700); err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(d.Path, "pipeline.json"), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err == nil {
		_, err = os.Lstat(d.SecretFile())
		d.noted, d.Again = f, err == nil
		return nil
	}
	f.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return exitcode.Errorf(exitcode.Busy, "data dir %s is in use by another run: wait for its end, or choose another directory", d.Path)
	}
	return exitcode.Errorf(exitcode.Disk, "--data-dir: lock %s: %w", f.Name(), err)
}

// Unlock lets other runs have the directory.
func (d *Dir) Unlock() { d.noted.Close() }

// ApplyIfChanged calls apply if an earlier run had another pipeline.
func (d *Dir) ApplyIfChanged(apply func() error) error {
	if d.Path == "" {
		return nil
	}
	want, err := json.Marshal(d.plan.Pipeline())
	if err != nil {
		return err
	}
	had, err := io.ReadAll(io.LimitReader(d.noted, int64(len(want))+1))
	if err == nil && bytes.Equal(had, want) {
		return nil
	}
	if d.Again {
		if err := errors.Join(d.noted.Truncate(0), d.noted.Sync()); err != nil {
			return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
		}
		if err := apply(); err != nil {
			return err
		}
	}
	_, err = d.noted.Write(want)
	return err
}

// CannotResumeError is the error of a file that cannot continue the run in the directory.
func (d *Dir) CannotResumeError(why string) error {
	if !strings.Contains(why, "--from-start") {
		why += "; run the earlier file, or start over with --from-start"
	}
	return exitcode.Errorf(exitcode.Config, "the run in %s cannot go on: %s", d.Path, why)
}
