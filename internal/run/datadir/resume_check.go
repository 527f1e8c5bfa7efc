package datadir

// This file loads and interprets the resumeState that the last run has left in the data directory.

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/run/runmonitor"
	"weir/node/api"
)

// ForPreview returns the data directory at path for a run of f by the subcommand that has last used it. It takes no lock, so the
// caller must not modify the directory.
func ForPreview(path string, f *pipefile.File, machine plan.Machine) *Dir {
	d := &Dir{Path: path}
	nodes := d.NodeIDs()
	mode := plan.RunMode{Place: plan.LocalProcesses, Machine: machine, DataDir: true}
	if slices.Contains(nodes, RunNodeID) {
		mode.Place, mode.Prune = plan.SingleNode, true
	}
	if hasCallerDir(path) {
		mode.Place = plan.RemoteCluster
	}
	d.plan, d.Again = plan.New(f, mode), len(nodes) > 0
	return d
}

// IsResuming reports whether an earlier run of the same pipeline has used the directory. Call it after BeginRun.
func (d *Dir) IsResuming() bool {
	return d.Again && (d.previous.PlanFingerprint == nil || d.previous.PlanFingerprint.Pipeline == d.current.PlanFingerprint.Pipeline)
}

// loadResumeState reads the state that the last run left. It returns the zero state for a new directory.
func (d *Dir) loadResumeState() (prev resumeState, err error) {
	if d.Path == "" {
		return prev, nil
	}
	text, err := os.ReadFile(d.resumeStatePath())
	if err == nil {
		prev, err = d.decodeResumeState(text)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return prev, exitcode.Errorf(exitcode.Disk, "--data-dir: read %s: %w", d.resumeStatePath(), err)
	}
	// An older release has run here and did not record how far each role got, so assume that all roles were used.
	if prev.PlanFingerprint == nil && len(d.NodeIDs()) > 0 {
		prev.Used = d.plan.Roles()
		if !prev.Open { // The run finished, so every role has also emitted its result.
			prev.Emitted = prev.Used
		}
	}
	return prev, nil
}

// fingerprint returns the stored fingerprint, or the zero value.
func (s resumeState) fingerprint() rerun.Fingerprint {
	return *cmp.Or(s.PlanFingerprint, new(rerun.Fingerprint))
}

// roleProgress summarizes how far each role got. After an unfinished run, any used role may hold input whose result is
// still pending.
func (s resumeState) roleProgress() rerun.Progress {
	progress := rerun.Progress{Used: s.Used, Emitted: s.Emitted, InFlight: slices.Collect(maps.Keys(s.RolesAhead)), StoppedCleanly: s.StoppedCleanly}
	if s.Open {
		progress.Pending = s.Used
	}
	return progress
}

// retainedRoles filters roles down to those that still exist in newPlan. It returns none if s belongs to a pipeline
// with a different name.
func (s resumeState) retainedRoles(newPlan rerun.Fingerprint, roles []string) []string {
	return slices.DeleteFunc(slices.Clone(roles), func(name string) bool {
		_, exists := newPlan.Roles[name]
		return !exists || s.PlanFingerprint != nil && s.PlanFingerprint.Pipeline != newPlan.Pipeline
	})
}

// usedRoles returns the sorted names of the roles that have processed lines, either in earlier runs or in the run that
// ended with status st.
func usedRoles(p *plan.Plan, earlier []string, st api.Status) []string {
	pipeline := runmonitor.PipelineOf(st, p.File().Pipeline.Name)
	var roles []string
	for _, e := range st.Edges {
		if e.Pipeline == pipeline.Name && e.DeliveriesTotal > 0 {
			roles = append(roles, e.From, e.To)
		}
	}
	// A role with state does not count as used if all its lines have failed, because it has stored nothing.
	gainedNoState := func(name string) bool { return p.Kind(name).HasState() && slices.Contains(pipeline.FailingRoles, name) }
	roles = append(slices.DeleteFunc(roles, gainedNoState), earlier...)
	slices.Sort(roles)
	return slices.Compact(roles)
}

// relativeToFolder returns path relative to the folder of a pipeline file if it is inside that folder, and unchanged
// otherwise.
func relativeToFolder(folder, path string) string {
	if rel, err := filepath.Rel(folder, path); err == nil && filepath.IsLocal(rel) {
		return rel
	}
	return path
}
