package supervisor

import (
	"context"
	"slices"

	"weir/internal/exitcode"
	"weir/internal/runmonitor"
	"weir/node"
	"weir/node/api"
)

// drainState tracks the graceful shutdown of `weir up` after the first Ctrl-C. Each node is a child process. The nodes
// are terminated in an order that lets all records in flight reach the sinks:
//
//  1. The taps, so that no new records enter.
//  2. The roles with a time window (`every`), so that each can flush its open window downstream.
//  3. All other nodes.
//
// The supervisor gets the status of the run from the first node that it started, which is a tap if there is any. That
// node exits early, so it is asked to send a final status when it does.
type drainState struct {
	started        bool
	awaitingStatus bool        // the final status of the first node has not arrived yet
	flushing       processList // nodes of windowed roles that were told to terminate
}

// onSignal starts the drain at the first Ctrl-C, and kills all nodes at the second.
func (s *Supervisor) onSignal(ctx context.Context) {
	if s.drain.started || s.isStopping() {
		s.outcome.Cut = true // Cut means that the run was cut short: the nodes were killed before they had drained.
		s.stop(exitcode.ErrInterrupted)
		s.children.forEach((*nodeProcess).kill)
		return
	}
	if s.startDrain(ctx); s.drain.awaitingStatus {
		s.Console.PrintLine("weir: interrupted: finishing what is in flight; interrupt again to stop at once")
	}
}

// startDrain takes the first step of the drain.
func (s *Supervisor) startDrain(ctx context.Context) {
	switch {
	case len(s.children) < len(s.Nodes): // Not all nodes have started, so no records are flowing yet.
		s.stop(exitcode.ErrInterrupted)
	case !slices.ContainsFunc(s.children, s.isTap): // There is no tap process: records come only from `weir put`.
		s.drain.started = true
		s.advanceDrain()
	default:
		s.drain.started, s.drain.awaitingStatus = true, true
		s.wg.Go(func() { s.fetchFinalStatus(ctx) })
	}
}

// fetchFinalStatus requests the status that the first node, which is a tap, will have when it exits. The taps are
// terminated only after that request is registered. It runs in its own goroutine.
func (s *Supervisor) fetchFinalStatus(ctx context.Context) {
	var st api.Status
	// AtEnd returns once the node has accepted the request. await then blocks until the node sends the status.
	await, err := api.AtEnd(ctx, "unix:"+s.Socket)
	s.runInLoop(ctx, func() {
		// If the run is already stopping, the taps have been signaled, and a second signal would keep them from draining.
		if !s.isStopping() {
			s.children.running(s.isTap).forEach((*nodeProcess).terminate)
		}
	})
	if err == nil {
		st, err = await()
	}
	s.runInLoop(ctx, func() { s.onFinalStatus(st, err) })
}

// onFinalStatus handles the status that the first node sent on exit. Its counts are exact if there is no other tap,
// which might have kept running.
func (s *Supervisor) onFinalStatus(st api.Status, err error) {
	s.drain.awaitingStatus = false
	if p := runmonitor.PipelineOf(st, s.Plan.File().Pipeline.Name); p.State != "" && err == nil && !s.isStopping() {
		// Last is the last known status of the run. Exact says whether its record counts are final.
		s.outcome.Last, s.outcome.Exact = &st, !slices.ContainsFunc(s.children[1:], s.isTap)
		if p.State == "failed" {
			s.stop(&node.FailedError{Pipeline: p})
		}
	}
	s.advanceDrain()
}

// advanceDrain takes the next step of the drain once the taps have exited. It terminates the nodes of windowed roles
// from upstream to downstream, so that each flushes its open window while the nodes downstream are still running. The
// nodes of one role exit one at a time, so that the last one holds all of the role's shards. When none of these nodes
// is left, the run stops.
func (s *Supervisor) advanceDrain() {
	if s.drain.awaitingStatus || len(s.children.running(s.isTap)) > 0 {
		return
	}
	// Every is the length of a role's window. For an aggregate, it is set on the generated role that holds the state.
	windowed := s.children.running(func(c *nodeProcess) bool { return s.Plan.File().Roles[s.Plan.StateOwner(c.Role)].Every != 0 })
	for i, c := range windowed {
		firstOfRole := !slices.ContainsFunc(windowed[:i], func(o *nodeProcess) bool { return o.Role == c.Role })
		hasUpstream := slices.ContainsFunc(windowed, func(o *nodeProcess) bool { return o.Role != c.Role && s.Plan.Downstream(o.Role)[c.Role] })
		if firstOfRole && !hasUpstream && !slices.Contains(s.drain.flushing, c) {
			s.drain.flushing, s.outcome.Exact = append(s.drain.flushing, c), false // The final status predates this flush.
			c.terminate()
		}
	}
	if len(windowed) == 0 {
		s.stop(exitcode.ErrInterrupted)
	}
}
