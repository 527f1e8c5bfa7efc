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
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/datadir"
	"weir/internal/run/runmonitor"
	"weir/internal/run/supervisor"
	"weir/internal/state/cachestore"
	"weir/node"
	"weir/node/api"
)

// RunInProcess runs the pipeline on one node in this process, for `weir run`. cfg supplies the node's memory budget
// and logger, and the Go code of its roles.
func (s *Session) RunInProcess(ctx context.Context, cfg run.Config) error {
	cfg.Plan = s.Plan
	cfg.Adapt = s.limit.attachQuota // gives each role its quota for --limit
	cfg.Env.RunDir, cfg.Env.AllowDuplicates, cfg.Env.HeldSinks = s.DataDir, s.AllowDuplicates, s.outputs.staged()
	nodeCfg := &cfg.Node
	nodeCfg.MaxDead = s.MaxDead
	nodeCfg.AnswersDir = cachestore.DirPath(s.DataDir) // the directory of the response cache and the output journals
	// The data directory stores the secret, so the cluster must not rotate it (FixedSecret).
	nodeCfg.ID, nodeCfg.Secret, nodeCfg.FixedSecret, nodeCfg.Socket = datadir.RunNodeID, s.secret, true, s.Socket
	if s.DataDir != "" {
		nodeCfg.DataDir, nodeCfg.DeadLetters = filepath.Join(s.DataDir, datadir.RunNodeID), true
	}
	var n *node.Node
	// If the pipeline was edited since the last run in this data directory, first commit the edit to the node's Raft log.
	err := s.Dir.ApplyIfChanged(func() error { return s.applyEditInProcess(ctx, *nodeCfg) })
	if err == nil {
		n, err = run.NewNode(cfg)
	}
	if err != nil {
		return s.finishRun(supervisor.Outcome{Err: err})
	}
	return s.finishRun(s.runNode(ctx, n))
}

// runNode runs n until the run ends, or until ctx is canceled and the node has drained.
func (s *Session) runNode(ctx context.Context, n *node.Node) (out supervisor.Outcome) {
	target := run.InProcess{Node: n}
	if !s.Plan.Endless() {
		platform.AddSpareProcs() // Raise GOMAXPROCS, so that an fsync leaves no core idle.
	} else if s.Job == nil { // An unbounded run has no end to detect, and frequent polls would dominate its idle cost.
		target.Every = run.MaxPollInterval // Every is the poll interval.
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	requestCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer s.NotifyOnInterrupt(ctx)()
	ctx, drain := context.WithCancelCause(ctx)
	defer drain(nil)
	// checkStatus normally polls once more after the pipeline finishes, to get exact counts. Setting finished in advance
	// skips that poll, because the counts come from the final status below. A replay of dead letters still needs the poll.
	s.sawFinished = s.replay == nil
	var jobErr chan error // nil until the job of --submit is started
	onStatus := func(st api.Status) error {
		s.trackHeldBytes(st) // records the peak memory that is used for records
		if s.observeDeadLetters(st) {
			drain(exitcode.ErrInterrupted)
		}
		p := runmonitor.PipelineOf(st, s.Name)
		// Fail the run if all nodes of some role reject it, for example because they lack a required tag.
		result := cmp.Or(s.rejections.check(s.Plan, s.Nodes, st, time.Now()), runmonitor.ErrKeepWatching)
		if runmonitor.IsTerminal(p) || time.Since(s.polledAt) >= run.MaxPollInterval { // the same rate as in `weir up`
			result = s.checkStatus(st, supervisor.ProcessInfo{})
		}
		if !errors.Is(result, runmonitor.ErrKeepWatching) {
			out.Ended = time.Now()
			return result
		}
		if s.Job != nil && jobErr == nil && p.State == "running" && st.Quorum {
			jobErr = make(chan error, 1)
			wg.Go(func() { jobErr <- s.Job(requestCtx) }) // stopped by requestCtx
		}
		select {
		case err := <-jobErr:
			out.Ended = time.Now()
			return cmp.Or(err, runmonitor.ErrDone)
		default:
			return result
		}
	}
	// Look is the status handler.
	out.Err = firstError(run.Run(ctx, run.Config{Plan: s.Plan, Look: onStatus}, target))
	st, _ := n.Status(requestCtx) // Status fails only if its context is canceled.
	p := runmonitor.PipelineOf(st, s.Name)
	if p.State != "" {
		out.Last = &st
	}
	// Exact means that the last status counts every record of the run.
	out.Exact = out.Last != nil || out.Err == nil && s.Job == nil && !out.Ended.IsZero()
	switch {
	case !out.Ended.IsZero(): // The status handler has ended the run, so out.Err is final.
	case p.State == "failed" && p.RecordsIn > 0: // The pipeline failed while it was draining.
		out.Err = s.failureError(p)
	case out.Err == nil:
		out.Err = fmt.Errorf("node %s was drained before pipeline %s had finished", datadir.RunNodeID, p.Name)
	}
	return out
}

// firstError returns the first of several joined errors. The first one is why the node stopped, and the others are
// consequences of it.
func firstError(err error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()[0]
	}
	return err
}

// NotifyOnInterrupt arranges to tell the user that the run is draining when ctx is canceled, unless a timeout is the
// cause. Calling stop cancels the arrangement.
func (s *Session) NotifyOnInterrupt(ctx context.Context) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		if !errors.Is(context.Cause(ctx), run.ErrTimedOut) {
			s.Verb.Notify("interrupted: finishing what is in flight; interrupt again to stop immediately")
		}
	})
}

// RunInChildProcesses runs the pipeline with one process for each node, for `weir up`. target describes how the
// processes are started.
func (s *Session) RunInChildProcesses(ctx context.Context, target run.LocalProcesses) error {
	target.Nodes = s.nodesWithOldVoters()
	target.Args = append(slices.Clip(target.Args), fmt.Sprint("--tap-limit=", s.Limit), fmt.Sprint("--records-in-flight=", s.limit.inFlight))
	target.Args = append(target.Args, fmt.Sprint("--allow-duplicates=", s.AllowDuplicates))
	for _, sink := range s.outputs.staged() {
		target.Args = append(target.Args, "--held-sinks="+sink)
	}
	for _, id := range s.Plan.File().WithheldDefaults() {
		target.Args = append(target.Args, "--without-defaults="+id)
	}
	target.Secret = hex.EncodeToString(s.secret)
	target.Socket, target.DataDir = s.Socket, s.DataDir
	target.Task = s.jobWithFinalCount() // runs the job of --submit, if there is one
	if err := s.Dir.ApplyIfChanged(func() error { return s.applyEditInChildren(ctx, s.withVoterFirst(target)) }); err != nil {
		return err
	}
	s.Began = time.Now()
	ctx, drain := context.WithCancel(ctx)
	defer drain()
	onStatus := func(st api.Status) error {
		if s.observeDeadLetters(st) {
			drain()
		}
		return s.checkStatus(st, target.Seen) // Seen has the supervisor's latest information about the processes.
	}
	_ = run.Run(ctx, run.Config{Plan: s.Plan, Look: onStatus}, &target) // The error is also in target.Outcome.
	s.nodeCount = min(s.nodeCount, target.Outcome.Started)
	return s.finishRun(target.Outcome)
}

// nodesWithOldVoters returns the nodes that the file needs, plus the Raft voters of earlier runs that an edit has
// removed. The latter run without a role, because the others may have no quorum without them.
func (s *Session) nodesWithOldVoters() []plan.LocalNode {
	nodes := slices.Clone(s.Nodes)
	for _, id := range s.Dir.NodeIDs() {
		if !slices.ContainsFunc(s.Nodes, func(n plan.LocalNode) bool { return n.ID == id }) && s.Dir.MayBeVoter(id) {
			nodes = append(nodes, plan.LocalNode{ID: id})
		}
	}
	return nodes
}

// withVoterFirst moves a voter of the earlier runs to the front of target.Nodes. All nodes join the first one, and a
// node that an edit has added would bootstrap a separate cluster in that position.
func (s *Session) withVoterFirst(target run.LocalProcesses) run.LocalProcesses {
	if i := slices.IndexFunc(target.Nodes, func(n plan.LocalNode) bool { return s.Dir.MayBeVoter(n.ID) }); i > 0 {
		target.Nodes = slices.Clone(target.Nodes)
		target.Nodes[0], target.Nodes[i] = target.Nodes[i], target.Nodes[0]
	}
	return target
}
