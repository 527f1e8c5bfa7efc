package session

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"weir/internal/responsecache/cachestore"
	"weir/internal/run"
	"weir/internal/run/supervisor"
	"weir/internal/runmonitor"
	"weir/node"
	"weir/node/api"
)

// RunOnCluster runs the pipeline on other machines, as far as its roles can travel. cfg is as for Here.
func (s *Session) RunOnCluster(ctx context.Context, cfg run.Config, at run.Cluster) error {
	var out supervisor.Outcome
	at.Sick = nil // The summary names these nodes.
	cfg.Plan, cfg.Node.Socket = s.Plan, s.Socket
	cfg.Node.Caller = s.caller
	cfg.Node.AnswersDir = cachestore.DirPath(s.DataDir)
	cfg.Env.RunDir = s.DataDir
	s.replay.under(s.loggedName())
	out.Cut = true
	at.Applying = func() { s.end.Unstarted = false }
	at.Drained = func() { out.Cut = false }
	cfg.Look = func(st api.Status) error {
		st = s.onlyOwn(st)
		st.Nodes = slices.DeleteFunc(slices.Clone(st.Nodes), func(n api.Node) bool {
			return !slices.ContainsFunc(st.Roles, func(role api.Role) bool { return role.Node == n.ID })
		})
		for len(st.Elections) > 1 && st.Elections[1].CommittedMS < s.Began.UnixMilli() {
			st.Elections = st.Elections[1:]
		}
		p := runmonitor.PipelineOf(st, s.Name)
		out.Last, out.Exact = &st, p.State == "finished"
		s.nodeCount = max(s.nodeCount, len(st.Nodes))
		if out.Exact || time.Since(s.lookedAt) >= run.MaxPollInterval {
			s.note(st, p)
		}
		return s.awaitReplay(p, st.Quorum)
	}
	out.Err = run.Run(ctx, cfg, at)
	failed, ok := errors.AsType[*node.FailedError](out.Err)
	if ok && s.DataDir != "" {
		failed.Pipeline.Name = s.Name
		out.Err = s.failure(failed.Pipeline)
	}
	return s.conclude(out)
}

// awaitReplay keeps a pipeline from finishing until a status has the counts of the replay.
func (s *Session) awaitReplay(p api.Pipeline, quorum bool) error {
	if !s.replay.due() || p.State == "failed" {
		return nil
	}
	counted := s.finished
	s.finished = !s.replay.busy(s.Socket, quorum)
	if p.State == "finished" && !counted {
		return runmonitor.ErrKeepWatching
	}
	return nil
}

// loggedName returns the name that the cluster has for the pipeline.
func (s *Session) loggedName() string { return cmp.Or(s.caller.Pass, s.Plan.File().Pipeline.Name) }

// onlyOwn leaves other pipelines out of a status, and gives that of the run the name that the file has. The user knows no other.
func (s *Session) onlyOwn(st api.Status) api.Status {
	from := s.loggedName()
	st.Pipelines = renamed(st.Pipelines, from, s.Name, func(p *api.Pipeline) *string { return &p.Name })
	st.Edges = renamed(st.Edges, from, s.Name, func(e *api.Edge) *string { return &e.Pipeline })
	st.Roles = renamed(st.Roles, from, s.Name, func(r *api.Role) *string { return &r.Pipeline })
	return st
}

// renamed returns copies of the entries that have the name from, with the name to.
func renamed[T any](list []T, from, to string, name func(*T) *string) (kept []T) {
	for _, x := range list {
		if n := name(&x); *n == from {
			*n = to
			kept = append(kept, x)
		}
	}
	return kept
}
