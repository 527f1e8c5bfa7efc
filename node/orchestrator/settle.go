package orchestrator

import (
	"context"
	"slices"

	"weir/consensus"
	"weir/node/report"
	"weir/topology"
)

// settle ends the leaving roles and edges of each pipeline when they have nothing in flight.
func (o *Orchestrator) settle(ctx context.Context) {
	s := o.cfg.Ledger.State()
	ending := slices.DeleteFunc(slices.Clone(s.Pipelines), func(p consensus.Pipeline) bool { return !p.Ends() })
	if len(ending) == 0 {
		return
	}
	var asked []topology.NodeID
	for _, p := range ending {
		asked = append(asked, holders(s, p)...)
	}
	slices.Sort(asked)
	reports := o.cfg.Reports(ctx, slices.Compact(asked))
	for _, p := range ending {
		all, complete := current(reports, holders(s, p), s.Epoch)
		if !complete || !quiet(p, all) || p.Removed && p.Jobs.AwaitsCallbacks() {
			continue
		}
		if err := o.cfg.Ledger.Propose(ctx, consensus.Settle(p.Name, p.Version)); err != nil {
			o.cfg.Log.Info("leaving roles and edges not ended, trying again", "pipeline", p.Name, "err", err)
			continue
		}
		o.cfg.Log.Info("leaving roles and edges have ended", "pipeline", p.Name, "version", p.Version, "removed", p.Removed)
	}
}

// holders returns the nodes that may hold records of p. Any node may take a put, but the run of one command does not wait for the nodes of
// other commands: on a busy cluster, one of these is always starting or gone.
func holders(s *consensus.State, p consensus.Pipeline) (ids []topology.NodeID) {
	whole := p.Whole()
	for _, n := range s.Roster {
		otherCaller := p.Owner != "" && n.ID != p.Owner && owns(s, n.ID)
		if !otherCaller || slices.ContainsFunc(whole.Roles, func(r topology.Role) bool { return r.Put || whole.ServedBy(n, r.Name) }) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// current returns the reports of those nodes that have reached an epoch, and whether all of them have.
func current(reports map[topology.NodeID]report.Node, ids []topology.NodeID, epoch uint64) (all []report.Node, complete bool) {
	for _, id := range ids {
		if r, answered := reports[id]; answered && r.Epoch >= epoch {
			all = append(all, r)
		}
	}
	return all, len(all) == len(ids)
}

// quiet reports whether the leaving edges of p have nothing in flight, and no leaving tap reads. Then nothing is in flight behind
// them either: a record stays un-acked on the first edge until all that came of it is acked.
// A role that leaves need not finish what may be lost: its lossy edges, and what came to it by one.
func quiet(p consensus.Pipeline, all []report.Node) bool {
	whole := p.Whole()
	leaves := func(e report.Edge) bool {
		return p.Removed || slices.ContainsFunc(p.Leaving.Edges, func(x topology.Edge) bool { return x.Source() == e.From && x.To == e.To })
	}
	for _, r := range all {
		for _, role := range r.Roles {
			if _, has := whole.Role(role.Role); role.Pipeline != p.Name || !has { // a role that has ended may still be reported
				continue
			}
			if role.Tap && p.Leaves(role.Role) && !role.Over {
				return false
			}
			for _, e := range role.Edges {
				if leaves(e) && e.InflightRecords > 0 && !(p.Leaves(role.Role) && (e.Lossy || whole.BehindLossy(role.Role))) {
					return false
				}
			}
		}
	}
	return true
}
