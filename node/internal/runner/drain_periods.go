package runner

import (
	"context"
	"fmt"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/internal/membership"
	"weir/stream"
	"weir/stream/send"
)

// This file handles roles with state while their node drains. Such a role has two halves: it stores its input like a
// sink, and emits its results like a tap, by reading them from its state. To stop reading therefore means to stop
// emitting.
//
// A role with state is periodic if it emits results before its input ends. Typically it collects the input of one period
// of time, a window, and then emits a result for it. Before the node leaves, such a role closes its open window and emits
// the result, so it keeps reading after the pipeline's taps have stopped. If state would be lost with the node, the
// pipeline is failed.

// emitsWindows reports whether this is a periodic role that has not been told to stop emitting its results.
func (rr *roleRunner) emitsWindows() bool {
	return rr.state != nil && rr.state.Periodic() && rr.readCtx.Err() == nil
}

// isComputingWindow reports whether the program of a periodic role is running to compute a result.
func (rr *roleRunner) isComputingWindow() bool {
	if !rr.emitsWindows() {
		return false
	}
	// The second result of Waits says when the stored input will be processed. It is WholeRuns while the program is running.
	_, phase, _ := rr.state.Waits()
	return phase == stream.WholeRuns
}

// pendingWork reports whether a role with state has lines in its open window, and whether it has closed windows whose
// results are not acked.
func (rr *roleRunner) pendingWork() (hasInput, hasResults bool) {
	// Holds answers both questions for what is still in the state. The sources below count the results that have been read
	// from there but are not acked. Call Holds first: a result that leaves the state between the two checks has by then been
	// counted by its source, whereas in the opposite order both checks could miss it.
	hasInput, hasResults = rr.state.Holds()
	return hasInput, hasResults || slices.ContainsFunc(rr.tap.Sources(), func(source *send.Source) bool {
		return source.Stats().Read != source.Stats().Acked
	})
}

// flushWindows closes the window of each periodic role that will receive no more records, and stops its reading once the
// result is acked. The node calls it repeatedly while it drains.
//
// Normally a window is closed once the node has left the roster, because records then stop coming. In two cases it is
// also closed before that:
//
//   - The results may pass through another node and back to this one, which is impossible once it has left.
//   - The role's state is in shards (hasMovableState), which the leader may take from a node that has left.
//
// unackedTaps lists the taps with unacked records, and receiving the roles that other nodes still send to.
// isPutOrReplaying means that the command "weir put" or a replay of dead letters is still sending records. cannotLeave
// means that the node has failed to leave the roster, so records will keep coming.
//
// unfinished has the periodic roles that have not finished. leaveBlockers has those among them that the node must wait
// for before it leaves the roster.
func (rn *Runner) flushWindows(s *state.State, roles map[*roleRunner]*drainProgress,
	unackedTaps, receiving []*roleRunner, isPutOrReplaying, cannotLeave bool) (leaveBlockers, unfinished []*roleRunner) {
	for _, rr := range rn.allRoles() {
		progress := roles[rr]
		if progress == nil {
			continue
		}
		// A role with shards counts as periodic until it has started and knows better, so check again on every call. A role is
		// abandoned if the drain has stopped waiting for it.
		if !rr.emitsWindows() || progress.abandoned {
			rr.stopReading()
			continue
		}
		p, _ := s.Pipeline(rr.key.Pipeline)
		upstream := p.Upstream(rr.key.Role)
		isUpstream := func(o *roleRunner) bool { return o.key.Pipeline == p.Name && slices.Contains(upstream, o.key.Role) }
		tapsActive := isPutOrReplaying || slices.ContainsFunc(unackedTaps, isUpstream)
		receives := slices.Contains(receiving, rr) || slices.ContainsFunc(receiving, isUpstream)
		upstreamEmits := slices.ContainsFunc(rn.allRoles(), func(o *roleRunner) bool { return isUpstream(o) && o.emitsWindows() })
		_, inRoster := s.Node(rn.Self.ID)
		switch closeEarly := receives && (cannotLeave || inRoster && (rr.hasMovableState() || rn.resultsReturnHere(s, p, rr))); {
		// Upstream roles on this node may still produce records for the window, so leave it open for now.
		case tapsActive || upstreamEmits && (!receives || cannotLeave):
		case closeEarly:
			if !progress.windowClosed && wait.Poll(rr.ready) {
				// A role with shards and no open window, such as dedupe, produces output for as long as it receives records. Its output
				// might never be all acked, so limit the wait.
				if hasInput, _ := rr.state.Holds(); !hasInput && rr.hasMovableState() {
					progress.outputDeadline = time.Now().Add(LeaveTimeout)
				}
				rr.state.Cut() // closes the open window
				progress.windowClosed = true
			}
			if _, hasResults := rr.pendingWork(); hasResults && (progress.outputDeadline.IsZero() || time.Now().Before(progress.outputDeadline)) {
				leaveBlockers = append(leaveBlockers, rr)
			} else if cannotLeave {
				rr.stopReading()
			}
		case !receives:
			rr.state.Cut()
			if hasInput, hasResults := rr.pendingWork(); !hasInput && !hasResults {
				rr.stopReading()
			}
			leaveBlockers = append(leaveBlockers, rr)
		}
		unfinished = append(unfinished, rr)
	}
	return leaveBlockers, unfinished
}

// resultsReturnHere reports whether the results of a role may pass through another node on their way to a role of this
// one.
func (rn *Runner) resultsReturnHere(s *state.State, p state.Pipeline, rr *roleRunner) bool {
	return slices.ContainsFunc(rn.allRoles(), func(local *roleRunner) bool {
		return local.key.Pipeline == p.Name && slices.ContainsFunc(p.Upstream(local.key.Role), func(between string) bool {
			// Served reports whether a node other than this one serves the role.
			return membership.Served(s, p.WithDraining(), between, rn.Self.ID) && slices.Contains(p.Upstream(between), rr.key.Role)
		})
	})
}

// failIfStateLost fails each pipeline whose stored input or results would be lost with this node, because no other node
// has a copy. It skips periodic roles, which can still emit their windows.
func (rn *Runner) failIfStateLost(ctx context.Context) {
	for _, rr := range rn.allRoles() {
		if !rr.emitsWindows() && rr.hasVolatileState() {
			rr.failOnDeparture(ctx, "with its input")
		}
	}
}

// failIfWindowsLost is called after the periodic roles have emitted what they could. It fails a pipeline if such a role
// has state that is deleted with this node, and one of two things is true:
//
//   - The role still has input or results, which would be lost.
//   - An upstream tap on another node is still running after a short wait (LeaveTimeout). No other node can take over the
//     role, so that tap's records would have nowhere to go.
func (rn *Runner) failIfWindowsLost(ctx context.Context) {
	for _, rr := range rn.allRoles() {
		if rr.state == nil || !rr.state.Periodic() || !rr.hasVolatileState() {
			continue
		}
		if hasInput, hasResults := rr.pendingWork(); hasInput || hasResults {
			rr.failOnDeparture(ctx, "with its input")
			continue
		}
		for deadline := time.Now().Add(LeaveTimeout); rr.hasRemoteTap() && time.Now().Before(deadline) && ctx.Err() == nil; {
			time.Sleep(drainPollInterval)
		}
		if rr.hasRemoteTap() {
			rr.failOnDeparture(ctx, "after its last output, and no other node can take its place")
		}
	}
}

// hasRemoteTap reports whether another node serves an upstream role that may still read records for this one.
func (rr *roleRunner) hasRemoteTap() bool {
	s := rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	return slices.ContainsFunc(p.Upstream(rr.key.Role), func(name string) bool {
		r, _ := p.Role(name)
		// Put marks the tap of weir put, which no node runs.
		return r.Kind.IsSource() && !r.Put && membership.Served(s, p.WithDraining(), name, rr.Self.ID)
	})
}

// hasVolatileState reports whether this is an unfinished role whose state is deleted when the node exits.
func (rr *roleRunner) hasVolatileState() bool {
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	claimed := slices.ContainsFunc(p.Claims, func(c state.Claim) bool {
		return c.Role == rr.key.Role && c.Holder == rr.Self.ID && (!c.Done || rr.tap.HasPendingOutput(c.Partition))
	})
	// Kept means that the state survives a restart of the node. IsInputDone looks at the role's tap half, and so reports that
	// all results have been read and acked.
	return rr.state != nil && !rr.state.Kept() && claimed && !rr.tap.IsInputDone() && rr.ctx.Err() == nil
}

// failOnDeparture fails the pipeline because this node is leaving. On quick machines, it gives up after LeaveTimeout.
func (rr *roleRunner) failOnDeparture(ctx context.Context, detail string) {
	ctx, cancel := context.WithTimeout(ctx, LeaveTimeout+rr.Consensus.CommitSlack())
	defer cancel()
	reason := fmt.Sprintf("role %s: node %s has left %s: start the run again, with --data-dir if nodes may leave", rr.key.Role, rr.Self.ID, detail)
	rr.Log.Warn("a pipeline fails, since this node leaves", "pipeline", rr.key.Pipeline, "reason", reason)
	rr.proposeFailure(ctx, rr.key.Pipeline, state.Failure{Reason: reason, ExitCode: 1, Role: rr.key.Role})
}
