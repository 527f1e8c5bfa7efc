// Package datadir manages the data directory of `weir run` and `weir up`: its lock, its dead letters, and the state
// that lets the next run resume. It starts no nodes. ../DESIGN.md lists the files in the directory.
package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"weir/internal/backupfile"
	"weir/internal/base/filelock"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
)

// RunNodeID is the ID of the single node of `weir run`. It cannot collide with the nodes of `weir up`, whose IDs end in
// a number.
const RunNodeID = "run"

// Dir is the data directory of one run. A run calls New, Lock and BeginRun before it starts its nodes, and EndRun and
// Unlock after they have stopped. A Dir is not safe for concurrent use.
type Dir struct {
	Path string // if "", nothing is persisted and the methods do nothing
	// Again is true if an earlier run has used the directory. Lock sets it.
	Again bool

	plan *plan.Plan
	// pipelineFile is the open pipeline.json, whose flock is the directory's lock. The file is a copy of the pipeline
	// definition that was last committed to the nodes' Raft log. It is empty if that definition is unknown.
	pipelineFile *os.File
	// previous is the resume state that the last run saved. current is the one that this run saves when it begins, and that
	// the next run finds if this one is killed before EndRun.
	previous, current resumeState

	// provenance is stored with each resume state from BeginRun on. findings is what this run continues in spite of, and versions
	// has the roles as Facts has found them.
	provenance *rerun.Provenance
	findings   []rerun.Finding
	versions   map[string]rerun.RoleVersion
	listsReads bool // some role has facts about what it reads, or can get them; set by BeginRun
	// restorable replaces provenance if the nodes reject the file. It is nil if even such a run could hide a finding.
	restorable *rerun.Provenance
	// listedByKeepingTaps has the files that the taps with `deleted: keep` find at present. Facts sets it for an update.
	listedByKeepingTaps map[string]bool
}

// New returns the data directory at path for a run of p, without modifying it. It rejects the directory of a long-running
// node, whose state belongs to a cluster.
func New(path string, p *plan.Plan) (*Dir, error) {
	for _, name := range []string{"node.json", "log.restore", backupfile.StagedName} { // `weir cluster restore` leaves the last two.
		if _, err := os.Lstat(filepath.Join(path, name)); err == nil && path != "" {
			return nil, exitcode.Errorf(exitcode.Config, "data directory %s belongs to weir start: use that command, or choose another directory", path)
		}
	}
	return &Dir{Path: path, plan: p}, nil
}

// SecretFile returns the path of the file that stores the cluster's secret.
func (d *Dir) SecretFile() string { return filepath.Join(d.Path, "secret") }

// Lock creates the directory if necessary, locks it exclusively until Unlock, and sets d.Again.
func (d *Dir) Lock() error {
	if d.Path == "" {
		return nil
	}
	if err := d.create(); err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(d.Path, "pipeline.json"), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	if err = filelock.Try(f, "--data-dir"); err == nil {
		// Every run stores its secret here, so that file shows whether there was an earlier run.
		_, err = os.Lstat(d.SecretFile())
		d.pipelineFile, d.Again = f, err == nil
		return nil
	}
	f.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return exitcode.Errorf(exitcode.Busy, "data directory %s is in use by another run: wait for it to finish, or choose another directory", d.Path)
	}
	return exitcode.Errorf(exitcode.Disk, "--data-dir: lock %s: %w", f.Name(), err)
}

// Unlock releases the directory for other runs.
func (d *Dir) Unlock() { d.pipelineFile.Close() }

// ApplyIfChanged calls apply if an earlier run had a different pipeline, and then records the new pipeline in
// pipeline.json. apply must commit the new pipeline to the nodes' log. The file is empty while apply runs, so the next
// run repeats this step after a crash.
func (d *Dir) ApplyIfChanged(apply func() error) error {
	if d.Path == "" {
		return nil
	}
	want, err := json.Marshal(d.plan.Pipeline())
	if err != nil {
		return err
	}
	stored, err := io.ReadAll(io.LimitReader(d.pipelineFile, int64(len(want))+1))
	if err == nil && bytes.Equal(stored, want) {
		return nil
	}
	if d.Again {
		if err := errors.Join(d.pipelineFile.Truncate(0), d.pipelineFile.Sync()); err != nil {
			return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
		}
		if err := apply(); err != nil {
			return err
		}
	}
	_, err = d.pipelineFile.Write(want)
	return err
}

// CannotResumeError returns the error for a pipeline file that cannot resume the run in this directory. It appends the
// standard remedy, unless reason already names one.
func (d *Dir) CannotResumeError(reason string, hasRemedy bool) error {
	if !hasRemedy {
		reason += "; run the earlier file, or start over with --from-start"
	}
	return reasoncode.Wrap(reasoncode.NeedsFromStart,
		exitcode.Errorf(exitcode.Config, "cannot resume from data directory %q: %s", d.Path, reason))
}

// create makes the directory if it is missing, and keeps its secret and its records out of Git. A directory that exists may have
// the user's own files too.
func (d *Dir) create() error {
	_, statErr := os.Stat(d.Path)
	if err := os.MkdirAll(d.Path, 0o700); err != nil || statErr == nil {
		return err
	}
	return os.WriteFile(filepath.Join(d.Path, ".gitignore"), []byte("*\n"), 0o600)
}
