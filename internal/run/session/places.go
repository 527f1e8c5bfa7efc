package session

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"weir/internal/base/platform"
	"weir/internal/plan"
	"weir/internal/responsecache/cachestore"
	"weir/internal/run"
	"weir/internal/run/datadir"
	"weir/internal/run/supervisor"
	"weir/internal/runmonitor"
	"weir/node"
	"weir/node/api"
)

// RunInProcess runs the pipeline on one node in this process. cfg has the node's memory and log, and the Go code of its roles.
func (s *Session) RunInProcess(ctx context.Context, cfg run.Config) error {
	cfg.Plan = s.Plan
	cfg.Adapt = s.limit.adapt
	cfg.Env.RunDir = s.DataDir
	own := &cfg.Node
	own.AnswersDir = cachestore.DirPath(s.DataDir)
	own.ID, own.Secret, own.FixedSecret, own.Socket = datadir.RunNodeID, s.secret, true, s.Socket
	if s.DataDir != "" {
		own.DataDir, own.DeadLetters = filepath.Join(s.DataDir, datadir.RunNodeID), true
	}
	var n *node.Node
	err := s.Dir.ApplyIfChanged(func() error { return s.reviseHere(ctx, *own) })
	if err == nil {
		n, err = run.NewNode(cfg)
	}
	if err != nil {
		return s.conclude(supervisor.Outcome{Err: err})
	}
	return s.conclude(s.runNode(ctx, n))
}

// runNode runs the node until the run has ended, or ctx is done and the node has drained.
func (s *Session) runNode(ctx context.Context, n *node.Node) (out supervisor.Outcome) {
	at := run.InProcess{Node: n}
	if !s.Plan.Endless() {
		platform.AddSpareProcs()
	} else if s.Job == nil { // Nobody waits for an end, and frequent looks would be most of what an idle run costs.
		at.Every = run.MaxPollInterval
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	asks, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer s.NotifyOnInterrupt(ctx)()
	s.finished = s.replay == nil // no second look is needed for the figures, which come from a last one
	var job chan error           // nil until the job of --submit is on its way
	look := func(st api.Status) error {
		s.noteHeld(st)
		p := runmonitor.PipelineOf(st, s.Name)
		verdict := cmp.Or(s.refusal.check(s.Plan, s.Nodes, st, time.Now()), runmonitor.ErrKeepWatching)
		if runmonitor.IsTerminal(p) || time.Since(s.lookedAt) >= run.MaxPollInterval { // as often as up looks
			verdict = s.look(st, supervisor.ProcessInfo{})
		}
		if !errors.Is(verdict, runmonitor.ErrKeepWatching) {
			out.Ended = time.Now()
			return verdict
		}
		if s.Job != nil && job == nil && p.State == "running" && st.Quorum {
			job = make(chan error, 1)
			wg.Go(func() { job <- s.Job(asks) }) // ended by asks
		}
		select {
		case err := <-job:
			out.Ended = time.Now()
			return cmp.Or(err, runmonitor.ErrDone)
		default:
			return verdict
		}
	}
	out.Err = firstOf(run.Run(ctx, run.Config{Plan: s.Plan, Look: look}, at))
	st, _ := n.Status(asks) // it fails only if its context has ended
	p := runmonitor.PipelineOf(st, s.Name)
	if p.State != "" {
		out.Last = &st
	}
	out.Exact = out.Last != nil || out.Err == nil && s.Job == nil && !out.Ended.IsZero()
	switch {
	case !out.Ended.IsZero():
	case p.State == "failed" && p.RecordsIn > 0: // while it drained
		out.Err = s.failure(p)
	case out.Err == nil:
		out.Err = fmt.Errorf("node %s was drained before pipeline %s had finished", datadir.RunNodeID, p.Name)
	}
	return out
}

// firstOf returns the first of joined errors. That is why a node was ended, and the others only follow from it.
func firstOf(err error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()[0]
	}
	return err
}

// NotifyOnInterrupt tells the user what an interrupt does when one ends ctx, until stop is called.
func (s *Session) NotifyOnInterrupt(ctx context.Context) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		if !errors.Is(context.Cause(ctx), run.ErrTimedOut) {
			s.Verb.Notify("interrupted: finishing what is in flight; interrupt again to stop at once")
		}
	})
}

// RunInChildProcesses runs the pipeline with a process for each node. at says how these are started.
func (s *Session) RunInChildProcesses(ctx context.Context, at run.LocalProcesses) error {
	at.Nodes = s.withFormerVoters()
	at.Secret = hex.EncodeToString(s.secret)
	at.Socket, at.DataDir = s.Socket, s.DataDir
	at.Task = s.Job
	if err := s.Dir.ApplyIfChanged(func() error { return s.reviseProcesses(ctx, s.voterFirst(at)) }); err != nil {
		return err
	}
	s.Began = time.Now()
	look := func(st api.Status) error { return s.look(st, at.Seen) }
	_ = run.Run(ctx, run.Config{Plan: s.Plan, Look: look}, &at) // The outcome has the error.
	s.nodeCount = min(s.nodeCount, at.Outcome.Started)
	return s.conclude(at.Outcome)
}

// withFormerVoters returns the nodes of the file, and the voters of earlier runs that an edit has taken out of it. These run without a
// role, since the others may have no quorum without them.
func (s *Session) withFormerVoters() []plan.LocalNode {
	nodes := slices.Clone(s.Nodes)
	for _, id := range s.Dir.NodeIDs() {
		if !slices.ContainsFunc(s.Nodes, func(n plan.LocalNode) bool { return n.ID == id }) && s.Dir.MayBeVoter(id) {
			nodes = append(nodes, plan.LocalNode{ID: id})
		}
	}
	return nodes
}

// voterFirst has the nodes join a voter of the earlier runs. A node that an edit has added would make a cluster of its own.
func (s *Session) voterFirst(at run.LocalProcesses) run.LocalProcesses {
	if i := slices.IndexFunc(at.Nodes, func(n plan.LocalNode) bool { return s.Dir.MayBeVoter(n.ID) }); i > 0 {
		at.Nodes = slices.Clone(at.Nodes)
		at.Nodes[0], at.Nodes[i] = at.Nodes[i], at.Nodes[0]
	}
	return at
}
