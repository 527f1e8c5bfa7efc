package session

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/pipefile"
	"weir/internal/run"
	"weir/internal/run/runmonitor"
	"weir/node"
	"weir/node/api"
)

const (
	// ResumeTimeout is how long a run tries to resume a pipeline that failed in an earlier run. It is far longer than the
	// nodes need to start.
	ResumeTimeout = 30 * time.Second
	// applyTimeout bounds a single attempt to apply the pipeline file.
	applyTimeout = 5 * time.Second
)

// previousFailure tracks a pipeline failure that an earlier run left in the data directory. The failed state is in the
// nodes' replicated log, so a new run sees it too, until it applies the pipeline file again.
type previousFailure struct {
	version  uint64 // version of the failed pipeline; 0 if there is no such failure
	reported bool   // the user was told that the run resumes
}

// handleFailure handles a status in which the pipeline has failed, and returns the error that ends the run. If the
// failure is that of an earlier run, it instead applies the file, so that the pipeline resumes where it stopped.
// Applying the file gives the pipeline a new version, so a failure of any other version belongs to this run.
func (s *Session) handleFailure(p api.Pipeline, quorum bool) error {
	// Dir.Again means that an earlier run has used the directory. The failure is from that run if this one has read
	// nothing yet.
	if s.prevFailure.version == 0 && s.Dir.Again && p.RecordsIn == 0 {
		s.prevFailure.version = p.Version
	}
	switch {
	case s.prevFailure.version == 0 || p.Version != s.prevFailure.version:
		return s.failureError(p)
	case time.Since(s.Began) > ResumeTimeout: // Began is the start time of this run.
		p.Reason += fmt.Sprintf("; cannot resume from data directory %q: start over with --from-start", s.DataDir)
		return &runmonitor.FailedError{Pipeline: p}
	// The file cannot be applied yet, so wait for the next status. Resumes becomes true once applying it would resume the
	// pipeline instead of restarting it.
	case !p.Resumes || !quorum:
		return nil
	}
	applied, err := s.applyFile(p)
	if applied && !s.prevFailure.reported {
		s.prevFailure.reported = true // The next status may still show the failed version.
		s.reportResume(p)
	}
	return err
}

// applyFile makes one attempt to replace p with the file's pipeline, and reports whether it succeeded. It returns an
// error only if the cluster rejects the change. After any other failure, the caller tries again.
func (s *Session) applyFile(p api.Pipeline) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), applyTimeout)
	defer cancel()
	rev, addr := NewRevision(s.Plan.File()), "unix:"+s.Socket
	rev.Version = p.Version
	var change api.Plan
	// The first request only previews the change. Its response says why the cluster would reject it, if it would.
	if api.Do(ctx, addr, api.Path("POST /v1/pipelines/%s/plan", p.Name), rev, &change) == nil && change.Refused != "" {
		return false, s.Dir.CannotResumeError(change.Refused, change.NeedsFromStart)
	}
	return api.Do(ctx, addr, api.Path("PUT /v1/pipelines/%s", p.Name), rev, &change) == nil, nil
}

// reportResume tells the user that the run resumes, if the replaced pipeline p had failed.
func (s *Session) reportResume(p api.Pipeline) {
	if p.State == "failed" {
		s.Verb.Notify("resuming the run where it failed: " + p.Reason)
	}
}

// failureError returns the error for a failed pipeline. With a data directory, it adds that the next run can resume.
func (s *Session) failureError(p api.Pipeline) error {
	switch {
	case s.DataDir == "" && p.ExitCode == exitcode.Data:
		p.Reason += "; with --data-dir DIR, weir keeps its progress, and sets aside the rows that a role rejects"
	case s.DataDir == "", p.ExitCode == exitcode.BrokenPipe, reasoncode.OfStoredFailure(p.Reason) == reasoncode.NeedsFromStart:
	case slices.ContainsFunc(s.Plan.Roles(), s.Plan.MayRepeatInput): // The next run names its own choices.
	default:
		p.Reason += fmt.Sprintf("; when that is fixed, the next run with --data-dir %s can resume", s.DataDir)
	}
	return &runmonitor.FailedError{Pipeline: p}
}

// applyEditInProcess commits an edited pipeline to the Raft log of the single node of `weir run`. It starts the node
// without roles, because with roles the node would immediately continue to read input through the old graph.
func (s *Session) applyEditInProcess(ctx context.Context, nodeCfg node.Config) error {
	nodeCfg = run.StandaloneConfig(s.Plan.Pipeline(), nodeCfg)
	nodeCfg.Pipelines, nodeCfg.HTTP, nodeCfg.Socket = nil, api.TCP{}, ""
	n, err := node.New(nodeCfg)
	if err != nil {
		return err
	}
	onStatus := func(st api.Status) error {
		// The status may still describe the node as it was in the previous run. Wait until it lists only this node, at its
		// current address and without roles.
		if !s.isReadyToApply(st) || len(st.Nodes) != 1 || st.Nodes[0].Addr != n.Addr() || len(st.Nodes[0].Roles) > 0 {
			return runmonitor.ErrKeepWatching
		}
		p, rev := runmonitor.PipelineOf(st, s.Name), NewRevision(s.Plan.File())
		rev.Version = p.Version
		switch change, err := n.Apply(ctx, rev); {
		case change.Refused != "":
			return s.Dir.CannotResumeError(change.Refused, change.NeedsFromStart)
		case err != nil:
			return err
		}
		s.reportResume(p)
		return runmonitor.ErrDone
	}
	// run.Run calls Look with each status that it polls. onStatus ends the run once the edit is applied.
	return firstError(run.Run(ctx, run.Config{Plan: s.Plan, Look: onStatus}, run.InProcess{Node: n}))
}

// applyEditInChildren commits an edited pipeline to the Raft log of the nodes of `weir up`, which are child processes.
// It runs all nodes without their roles, until the edited pipeline is in that log.
func (s *Session) applyEditInChildren(ctx context.Context, target run.LocalProcesses) error {
	start := time.Now()
	// Start the nodes without roles. Also clear what only the real run needs: the extra flags for the first node
	// (FirstArgs), the function that submits the job of --submit (Task), and the timer of --kill-orchestrator (KillAfter).
	target.NoRoles, target.FirstArgs, target.Task, target.KillAfter = true, nil, nil, 0
	onStatus := func(st api.Status) error {
		hasRoles := func(n api.Node) bool { return len(n.Roles) > 0 && n.State != "left" }
		switch p := runmonitor.PipelineOf(st, s.Name); {
		case time.Since(start) > ResumeTimeout:
			return s.Dir.CannotResumeError(fmt.Sprintf("its nodes were not ready for the changed file within %v", ResumeTimeout), false)
		// target.Seen.Missing is true while one of the node processes is not in the member list. Wait until all of them are
		// listed, and none is listed with roles.
		case s.isReadyToApply(st) && !target.Seen.Missing && !slices.ContainsFunc(st.Nodes, hasRoles):
			if applied, err := s.applyFile(p); !applied {
				return cmp.Or(err, runmonitor.ErrKeepWatching)
			}
			s.reportResume(p)
			return runmonitor.ErrDone
		}
		return runmonitor.ErrKeepWatching
	}
	return run.Run(ctx, run.Config{Plan: s.Plan, Look: onStatus}, &target)
}

// isReadyToApply reports whether the cluster has started up far enough to accept the pipeline file.
func (s *Session) isReadyToApply(st api.Status) bool {
	return st.Quorum && st.Epoch > 0 && SupportsEdgeSettings(st, s.Plan.File())
}

// NewRevision returns the API request that applies the pipeline file f.
func NewRevision(f *pipefile.File) api.Revision {
	r := api.Revision{Pipeline: f.Pipeline, Programs: make(map[string]string)}
	for name := range f.Roles {
		r.Programs[name] = f.ProgramHash(name)
	}
	return r
}

// SupportsEdgeSettings reports whether the cluster's Raft log can represent the edges of f. Compressed edges need the
// cluster's feature version to be above 0. If the data directory is from an older release, the version is 0 at first, and
// is raised shortly after the nodes start.
func SupportsEdgeSettings(st api.Status, f *pipefile.File) bool {
	return st.FeatureVersion > 0 || len(f.Pipeline.Compress) == 0
}
