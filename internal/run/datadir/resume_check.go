package datadir

// This file loads and interprets the resumeState that the last run has left in the data directory.
// Its field names are part of the stored format:
//
//   - PlanFingerprint is the fingerprint of the run's plan, or nil if an older release stored none.
//   - Used lists the roles that may have processed a line.
//   - Emitted lists the roles that have emitted a result over all their input.
//   - Open is set if the run did not finish.
//   - Ways describes the ways by which records in flight have reached the sinks and whole-input roles. For each such
//     role that may have stored records which the taps will read again, it holds a hash of the graph upstream of it.

import (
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

// PreviewResume returns the verdict on a run of f in the data directory of `weir run` or `weir up` at path.
// It applies the default to request, modifies nothing else, and needs no lock. keep lists the roles of --keep.
func PreviewResume(path string, f *pipefile.File, machine plan.Machine, request *rerun.Request, keep []string) (rerun.Verdict, error) {
	d := &Dir{Path: path}
	nodes := d.NodeIDs()
	if len(nodes) == 0 && !request.Update && len(request.KeepResults) == 0 {
		return rerun.Verdict{}, exitcode.Errorf(exitcode.Usage, "--data-dir %s: neither weir run nor weir up has run there", path)
	}
	// Work out where the earlier runs ran, from the node directories that they have left.
	mode := plan.RunMode{Place: plan.LocalProcesses, Machine: machine, DataDir: true}
	if slices.Contains(nodes, RunNodeID) {
		mode.Place, mode.Prune = plan.SingleNode, true
	}
	// "weir run --join" starts a temporary node of its own, called the caller, and only that command leaves its directory.
	if hasCallerDir(path) {
		mode.Place = plan.RemoteCluster
	}
	d.plan = plan.New(f, mode)
	// Reject the run with the first problem, if there is any.
	for _, problem := range rerun.ResumeProblems(d.plan) {
		return rerun.Verdict{Action: rerun.Reject, Refusal: problem.Text}, nil
	}
	responses, err := InspectResponses(path, d.plan, ResponseOptions{FromStart: request.FromStart, Keep: keep})
	if err != nil {
		return rerun.Verdict{}, err
	}
	*request = d.ApplyDefault(*request, false)
	return d.Decide(*request, responses.Facts, false)
}

// IsResuming reports whether an earlier run of the same pipeline has used the directory. Call it after BeginRun.
func (d *Dir) IsResuming() bool {
	// d.Again is set if the directory is being used again, by this or any other pipeline.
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

// roleProgress summarizes how far each role got. After an unfinished run, any used role may hold input whose result is
// still pending.
func (s resumeState) roleProgress() rerun.Progress {
	// The keys of Ways are the roles that may have stored records which the taps will read again.
	progress := rerun.Progress{Used: s.Used, Emitted: s.Emitted, InFlight: slices.Collect(maps.Keys(s.Ways)), StoppedCleanly: s.StoppedCleanly}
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
