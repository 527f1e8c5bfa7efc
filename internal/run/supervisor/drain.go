package supervisor

import (
	"context"
	"slices"

	"weir/internal/failure/exitcode"
	"weir/internal/run/runmonitor"
	"weir/node/api"
)

// drainState tracks the graceful shutdown of `weir up` after the first Ctrl-C. Each node is a child process. The nodes
// are terminated in an order that lets all records in flight reach the sinks:
//
//  1. The taps, so that no new records enter.
//  2. The windowed roles, which collect input for the period that their key "every" sets. Each of them flushes its open
//     window downstream as it exits.
//  3. All other nodes.
//
// The supervisor polls one node for the status of the run: the first node, s.children[0]. If any node runs a tap, this
// one does, and it therefore exits in step 1. The supervisor asks it beforehand to send a final status when it exits.
//
// Apart from fetchFinalStatus, the methods in this file run in the supervisor's event loop.
type drainState struct {
	started        bool
	awaitingStatus bool        // the final status of the first node has not arrived yet
	flushing       processList // nodes of windowed roles that were told to terminate, and so to flush their windows
}

// onSignal starts the drain at the first Ctrl-C, and kills all nodes at the second.
func (s *Supervisor) onSignal(ctx context.Context) {
	if s.drain.started || s.isStopping() {
		s.killAll(exitcode.ErrInterrupted)
		return
	}
	if s.startDrain(ctx); s.drain.awaitingStatus {
		s.Console.PrintLine("weir: interrupted: finishing what is in flight; interrupt again to stop immediately")
	}
}

// startDrain takes the first step of the drain.
func (s *Supervisor) startDrain(ctx context.Context) {
	switch {
	case len(s.children) < len(s.Nodes): // Not all nodes have started, so no records are flowing yet.
		s.stop(exitcode.ErrInterrupted)
	case !slices.ContainsFunc(s.children, s.isTap): // No node runs a tap: records come only from users, with the command `weir put`.
		s.drain.started = true
		s.advanceDrain()
	default:
		s.drain.started, s.drain.awaitingStatus = true, true
		s.wg.Go(func() { s.fetchFinalStatus(ctx) })
	}
}

// fetchFinalStatus requests the final status from the first node, and terminates the taps once that node has accepted the
// request. It runs in its own goroutine, and uses runInLoop to pass work to the event loop.
func (s *Supervisor) fetchFinalStatus(ctx context.Context) {
	var st api.Status
	// api.AtEnd asks a node to send its status just before it exits. await blocks until that status arrives.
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

// onFinalStatus handles the status that the first node sent on exit. Its record counts are final only if no other node
// runs a tap, because such a node may have read more records afterwards.
func (s *Supervisor) onFinalStatus(st api.Status, err error) {
	s.drain.awaitingStatus = false
	if p := runmonitor.PipelineOf(st, s.Plan.File().Pipeline.Name); p.State != "" && err == nil && !s.isStopping() {
		// Last is the last known status of the run. Exact says whether its record counts are final.
		s.outcome.Last, s.outcome.Exact = &st, !slices.ContainsFunc(s.children[1:], s.isTap)
		if p.FinishingCalls {
			s.Grace = cleanGracePeriod
		}
		if p.State == "failed" {
			s.stop(&runmonitor.FailedError{Pipeline: p})
		}
	}
	s.advanceDrain()
}

// advanceDrain takes the next step of the drain once the taps have exited. It terminates the nodes of windowed roles
// from upstream to downstream, so that each flushes its open window while the nodes downstream are still running. The
// nodes of one role exit one at a time. Each hands its shards to those that remain, so the last one holds all of the
// role's state when it flushes. When none of these nodes is left, the run stops.
func (s *Supervisor) advanceDrain() {
	if s.drain.awaitingStatus || len(s.children.running(s.isTap)) > 0 {
		return
	}
	// Every is the length of a role's window. weir splits an aggregate into two roles, and sets Every only on the one that
	// holds the state. StateOwner returns that one for an aggregate, and otherwise the given role.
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
