package orchestrator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/failure/reasoncode"
	"weir/topology"
)

// A command such as `weir pipe --join` joins a cluster as a temporary node, which is called a caller. It runs a pipeline
// that lives only as long as the command does, and its node is that pipeline's owner (see topology.Pipeline.Owner). This
// file cleans up after owners that have disappeared, and fails owned pipelines that could otherwise wait forever for a node.

const (
	// ownerGracePeriod is how long an owner may be missing from the roster, the log's list of nodes, before its pipeline is
	// removed. A new leader restarts this wait.
	ownerGracePeriod = 10 * time.Second
	// startGracePeriod is how long a role may be unable to start on any node before its pipeline fails. The wait is needed
	// because a node that can start it may be about to join.
	startGracePeriod = 3 * time.Second
	// exitUnstartable is the exit code of such a pipeline: EX_CONFIG, as for a program that cannot be executed.
	exitUnstartable = 78
)

// checkOwnedPipelines removes the pipelines whose owner is gone, and fails the owned pipelines that cannot start.
func (o *Orchestrator) checkOwnedPipelines(ctx context.Context, members map[topology.NodeID]memberInfo, now time.Time) {
	s, prev := o.cfg.ClusterLog.State(), o.problemSince
	// problemSince holds the time at which each problem was first seen. It is rebuilt on each call, so that a problem which
	// has gone away is forgotten.
	o.problemSince = make(map[pipelineProblem]time.Time)
	problemAge := func(key pipelineProblem) time.Duration {
		o.problemSince[key] = cmp.Or(prev[key], now)
		return now.Sub(o.problemSince[key])
	}
	for _, p := range s.Pipelines {
		if p.Owner == "" {
			continue
		}
		if _, inRoster := s.Node(p.Owner); inRoster {
			if reason := o.unstartableReason(ctx, s, p); reason != "" && problemAge(pipelineProblem{p.Created, true}) >= startGracePeriod {
				_ = o.cfg.ClusterLog.Propose(ctx, state.Fail(p.Name, reason, exitUnstartable)) // On an error, the next call tries again.
			}
			continue
		}
		// An owner that is draining has left the roster, but is still working.
		m, known := members[p.Owner]
		absent := !known || m.state != gossip.StateAlive
		// Remove the pipeline immediately if gossip or the log shows that the owner has left, and otherwise after the grace period.
		if absent && (m.state == gossip.StateLeft || s.HasLeft(p.Owner, m.node.Boot) || problemAge(pipelineProblem{p.Created, false}) >= ownerGracePeriod) {
			o.removeOwnerlessPipeline(ctx, p, m)
		}
	}
}

// pipelineProblem identifies a problem of an owned pipeline that is tolerated for a grace period.
type pipelineProblem struct {
	created     uint64 // Pipeline.Created, which identifies the pipeline
	unstartable bool   // true if a role cannot start, false if the owner is missing
}

// removeOwnerlessPipeline removes a pipeline whose owner is gone. Unless the owner left gracefully, it also declares the
// owner lost.
func (o *Orchestrator) removeOwnerlessPipeline(ctx context.Context, p state.Pipeline, owner memberInfo) {
	var err error
	if owner.state != gossip.StateLeft {
		err = o.cfg.ClusterLog.Propose(ctx, state.GiveUp(p.Owner, owner.node.Boot)) // GiveUp declares this incarnation of the node lost.
	}
	cmd := state.Remove(p.Name, p.Version)
	// p.Removed means that the pipeline was removed earlier and is still draining. That cannot finish, because its sinks ran on
	// the owner. The command Settle deletes the pipeline without waiting further.
	if p.Removed {
		cmd = state.Settle(p.Name, p.Version)
	}
	if err == nil {
		err = o.cfg.ClusterLog.Propose(ctx, cmd)
	}
	if err != nil {
		o.cfg.Log.Info("cannot remove the pipeline of a command that has exited, retrying", "pipeline", p.Name, "err", err)
		return
	}
	o.cfg.Log.Info("pipeline removed, since the command that ran it is gone", "pipeline", p.Name, "peer", p.Owner)
}

// unstartableReason looks for a shipped role that has permanently failed to start on every node that could run it. It
// returns a message that describes the failure, or "" if there is no such role or further nodes are starting.
func (o *Orchestrator) unstartableReason(ctx context.Context, s *state.State, p state.Pipeline) string {
	if o.cfg.MoreMayJoin != nil && o.cfg.MoreMayJoin() {
		return ""
	}
	for _, r := range p.Roles {
		if r.Spec == "" || p.Failed != nil { // Only a shipped role has a Spec.
			continue
		}
		var ids []topology.NodeID
		// A whole-input role gets shards, or a partition for its output, only once it has started somewhere.
		canRun := len(p.Partitions(r.Name)) > 0 || len(p.ShardsOf(r.Name)) > 0
		for _, n := range s.Roster {
			// Consider the nodes that agree to run shipped commands (TagExec), and lack none of the tags that the role requires.
			if slices.Contains(n.Tags, topology.TagExec) && r.MissingTag(n) == "" {
				ids = append(ids, n.ID)
				// A node that cannot start a role records that in the log, and ServedBy is then false. Nodes do not record it for a
				// whole-input role, so ServedBy proves nothing there.
				canRun = canRun || r.Kind != topology.KindWhole && p.ServedBy(n, r.Name)
			}
		}
		if canRun || len(ids) == 0 {
			continue
		}
		reports := o.cfg.Reports(ctx, ids)
		// Idle maps "pipeline/role" to the reason why that role is not running on the node.
		name := p.Name + "/" + r.Name
		if !slices.ContainsFunc(ids, func(id topology.NodeID) bool { return !reasoncode.IsPermanent(reports[id].IdleCode(name)) }) {
			reasons := make(map[string]string)
			for _, id := range ids {
				reasons[string(id)] = reports[id].Idle[name]
			}
			return reasoncode.DescribeUnstartable(r.Name, reasons)
		}
	}
	return ""
}

// isCallerNode reports whether a node is the temporary node of a command, even before or after its pipeline exists.
// Such a node is never made a voter, since it will soon be gone.
func isCallerNode(s *state.State, id topology.NodeID) bool {
	n, _ := s.Node(id)
	// A command tags its node with TagCaller.
	return slices.Contains(n.Tags, topology.TagCaller) || slices.ContainsFunc(s.Pipelines, func(p state.Pipeline) bool { return p.Owner == id })
}
