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
	if !slices.ContainsFunc(s.Pipelines, consensus.Pipeline.Ends) {
		return
	}
	all, complete := o.survey(ctx, s)
	if !complete {
		return // the missing nodes may hold records
	}
	for _, p := range s.Pipelines {
		if !p.Ends() || !quiet(p, all) || p.Removed && p.Jobs.AwaitsCallbacks() {
			continue
		}
		if err := o.cfg.Ledger.Propose(ctx, consensus.Settle(p.Name, p.Version)); err != nil {
			o.cfg.Log.Info("leaving roles and edges not ended, trying again", "pipeline", p.Name, "err", err)
			continue
		}
		o.cfg.Log.Info("leaving roles and edges have ended", "pipeline", p.Name, "version", p.Version, "removed", p.Removed)
	}
}

// survey asks all nodes of the roster for their reports. complete means that all have answered, and run what s says.
func (o *Orchestrator) survey(ctx context.Context, s *consensus.State) (all []report.Node, complete bool) {
	for _, r := range o.cfg.Reports(ctx, idsOf(s.Roster)) {
		if r.Epoch >= s.Epoch {
			all = append(all, r)
		}
	}
	return all, len(all) == len(s.Roster)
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
