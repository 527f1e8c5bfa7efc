package orchestrator

import (
	"context"
	"slices"

	"weir/consensus/state"
	"weir/node/internal/report"
	"weir/topology"
)

// finishDraining completes the removal of roles and edges. When a pipeline is removed, or a new version drops some of
// its roles or edges, these are first only marked as leaving, and keep running so that in-flight records are not lost.
// Once every node involved has seen the change and reports nothing in flight, finishDraining proposes the command
// Settle, which deletes them.
func (o *Orchestrator) finishDraining(ctx context.Context) {
	s := o.cfg.ClusterLog.State()
	// Select the draining pipelines.
	draining := slices.DeleteFunc(slices.Clone(s.Pipelines), func(p state.Pipeline) bool { return !p.IsEnding() })
	if len(draining) == 0 {
		return
	}
	var ids []topology.NodeID
	for _, p := range draining {
		ids = append(ids, nodesWithRecords(s, p)...)
	}
	slices.Sort(ids)
	reports := o.cfg.Reports(ctx, slices.Compact(ids))
	for _, p := range draining {
		fresh, complete := reportsAtEpoch(reports, nodesWithRecords(s, p), s.Epoch)
		// A removed pipeline must also have delivered the HTTP callbacks of its ended jobs.
		if !complete || !isDrained(p, fresh) || p.Removed && p.Jobs.AwaitsCallbacks() {
			continue
		}
		if err := o.cfg.ClusterLog.Propose(ctx, state.Settle(p.Name, p.Version)); err != nil {
			o.cfg.Log.Info("cannot finish removing drained roles and edges, retrying", "pipeline", p.Name, "err", err)
			continue
		}
		o.cfg.Log.Info("removed roles and edges have drained", "pipeline", p.Name, "version", p.Version, "removed", p.Removed)
	}
}

// nodesWithRecords returns the nodes that may hold records of p. In general that is every node, because a user can push
// records into a pipeline through any node, with the command `weir put`.
//
// The exception concerns client nodes, the temporary nodes with which commands such as `weir run --join` join the
// cluster. If p belongs to such a command, whose node is then p.Owner, the client nodes of other commands are left out.
// In a busy cluster one of those is always starting or has just gone, so waiting for all their reports might never end.
func nodesWithRecords(s *state.State, p state.Pipeline) (ids []topology.NodeID) {
	graph := p.WithDraining() // includes the leaving roles and edges
	for _, n := range s.Roster {
		otherClient := p.Owner != "" && n.ID != p.Owner && isCallerNode(s, n.ID)
		// Another command's node still counts if it serves a role of p, or if p has a role that accepts `weir put` (r.Put).
		if !otherClient || slices.ContainsFunc(graph.Roles, func(r topology.Role) bool { return r.Put || graph.ServedBy(n, r.Name) }) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// reportsAtEpoch returns the reports of the nodes in ids that have reached epoch, and whether all of them have.
func reportsAtEpoch(reports map[topology.NodeID]report.Node, ids []topology.NodeID, epoch uint64) (fresh []report.Node, complete bool) {
	for _, id := range ids {
		if r, ok := reports[id]; ok && r.Epoch >= epoch {
			fresh = append(fresh, r)
		}
	}
	return fresh, len(fresh) == len(ids)
}

// isDrained reports whether the leaving edges of p have no records in flight, and no leaving tap is still reading.
// Nothing can then be in flight downstream either, because a record stays unacked on the first edge until everything
// derived from it is acked.
//
// A leaving role need not finish records that may be dropped anyway: those on its lossy edges, and those that reached
// it through a lossy edge.
func isDrained(p state.Pipeline, reports []report.Node) bool {
	graph := p.WithDraining()
	isLeaving := func(e report.Edge) bool {
		return p.Removed || slices.ContainsFunc(p.Leaving.Edges, func(x topology.Edge) bool { return x.Source() == e.From && x.To == e.To })
	}
	for _, r := range reports {
		for _, role := range r.Roles {
			if _, has := graph.Role(role.Role); role.Pipeline != p.Name || !has { // A role that has been deleted may still be reported.
				continue
			}
			// A tap is Over when it has finished reading and all its records are acked.
			if role.Tap && p.IsLeaving(role.Role) && !role.Over {
				return false
			}
			for _, e := range role.Edges {
				// Records in flight on a leaving edge delay the removal, unless the role is leaving too and they may be dropped.
				if isLeaving(e) && e.InflightRecords > 0 && !(p.IsLeaving(role.Role) && (e.Lossy || graph.AfterLossy(role.Role))) {
					return false
				}
			}
		}
	}
	return true
}
