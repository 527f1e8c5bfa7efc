package session

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/run"
	"weir/internal/runmonitor"
	"weir/node"
	"weir/node/api"
)

const (
	// ResumeTimeout is how long a run tries to have a pipeline go on that failed in an earlier run: far longer than its nodes take to start.
	ResumeTimeout = 30 * time.Second
	// applyWait is how long one try may take.
	applyWait = 5 * time.Second
)

// resume is what a run knows of a failure that an earlier run has left in the data dir.
type resume struct {
	version uint64 // of the failed pipeline; 0: there is no such failure
	told    bool   // the user knows that the run goes on
}

// onFailed returns the error that ends the run, unless the failure is that of an earlier run. Then it applies the file, so that the
// pipeline goes on where it was. It does that for one version only: the next failure is this run's.
func (s *Session) onFailed(p api.Pipeline, quorum bool) error {
	if s.resume.version == 0 && s.Dir.Again && p.RecordsIn == 0 {
		s.resume.version = p.Version
	}
	switch {
	case s.resume.version == 0 || p.Version != s.resume.version:
		return s.failure(p)
	case time.Since(s.Began) > ResumeTimeout:
		p.Reason += fmt.Sprintf("; the run in %s cannot go on: start over with --from-start", s.DataDir)
		return &node.FailedError{Pipeline: p}
	case !p.GoesOn || !quorum:
		return nil
	}
	applied, err := s.applyFile(p)
	if applied && !s.resume.told {
		s.resume.told = true // the next status may still be of the failed version
		s.sayGoesOn(p)
	}
	return err
}

// applyFile tries once to put the file's pipeline in the place of p, and reports whether it did. Only a refusal is an error.
func (s *Session) applyFile(p api.Pipeline) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), applyWait)
	defer cancel()
	rev, addr := NewRevision(s.Plan.File()), "unix:"+s.Socket
	rev.Version = p.Version
	var change api.Plan
	if api.Do(ctx, addr, api.Path("POST /v1/pipelines/%s/plan", p.Name), rev, &change) == nil && change.Refused != "" {
		return false, s.Dir.CannotResumeError(change.Refused)
	}
	return api.Do(ctx, addr, api.Path("PUT /v1/pipelines/%s", p.Name), rev, &change) == nil, nil
}

// sayGoesOn tells the user if the pipeline that was replaced had failed.
func (s *Session) sayGoesOn(p api.Pipeline) {
	if p.State == "failed" {
		s.Verb.Notify("the run goes on where it had failed: " + p.Reason)
	}
}

// failure is why the pipeline failed, and what that means for the next run in its data dir.
func (s *Session) failure(p api.Pipeline) error {
	if s.DataDir != "" && p.ExitCode != exitcode.BrokenPipe && !strings.Contains(p.Reason, "--from-start") {
		p.Reason += fmt.Sprintf("; when that is mended, the next run with --data-dir %s goes on", s.DataDir)
	}
	return &node.FailedError{Pipeline: p}
}

// reviseHere starts the node of `run` without roles, and applies the pipeline. With its roles it would at once read on by the old graph.
func (s *Session) reviseHere(ctx context.Context, own node.Config) error {
	own = run.StandaloneConfig(s.Plan.Pipeline(), own)
	own.Pipelines, own.HTTP, own.Socket = nil, api.TCP{}, ""
	n, err := node.New(own)
	if err != nil {
		return err
	}
	look := func(st api.Status) error {
		if !s.takesFile(st) || len(st.Nodes) != 1 || st.Nodes[0].Addr != n.Addr() || len(st.Nodes[0].Roles) > 0 {
			return runmonitor.ErrKeepWatching // the roster has yet to show this start
		}
		p, rev := runmonitor.PipelineOf(st, s.Name), NewRevision(s.Plan.File())
		rev.Version = p.Version
		switch change, err := n.Apply(ctx, rev); {
		case change.Refused != "":
			return s.Dir.CannotResumeError(change.Refused)
		case err != nil:
			return err
		}
		s.sayGoesOn(p)
		return runmonitor.ErrDone
	}
	return firstOf(run.Run(ctx, run.Config{Plan: s.Plan, Look: look}, run.InProcess{Node: n}))
}

// reviseProcesses does the same for `up`: it runs all nodes without their roles, until the log has the pipeline.
func (s *Session) reviseProcesses(ctx context.Context, at run.LocalProcesses) error {
	began := time.Now()
	at.NoRoles, at.FirstArgs, at.Task, at.KillAfter = true, nil, nil, 0
	look := func(st api.Status) error {
		serves := func(n api.Node) bool { return len(n.Roles) > 0 && n.State != "left" }
		switch p := runmonitor.PipelineOf(st, s.Name); {
		case time.Since(began) > ResumeTimeout:
			return s.Dir.CannotResumeError("its nodes do not take the changed file")
		case s.takesFile(st) && !at.Seen.Missing && !slices.ContainsFunc(st.Nodes, serves):
			if applied, err := s.applyFile(p); !applied {
				return cmp.Or(err, runmonitor.ErrKeepWatching)
			}
			s.sayGoesOn(p)
			return runmonitor.ErrDone
		}
		return runmonitor.ErrKeepWatching
	}
	return run.Run(ctx, run.Config{Plan: s.Plan, Look: look}, &at)
}

func (s *Session) takesFile(st api.Status) bool {
	return st.Quorum && st.Epoch > 0 && CanStoreEdges(st, s.Plan.File())
}

// NewRevision is what is sent of a file.
func NewRevision(f *pipefile.File) api.Revision {
	r := api.Revision{Pipeline: f.Pipeline, Programs: make(map[string]string)}
	for name := range f.Roles {
		r.Programs[name] = f.ProgramHash(name)
	}
	return r
}

// CanStoreEdges reports whether the cluster's log can keep the file's edges. A data directory of an older release can a moment after its start.
func CanStoreEdges(st api.Status, f *pipefile.File) bool {
	return st.Rules > 0 || len(f.Pipeline.Compress) == 0
}
