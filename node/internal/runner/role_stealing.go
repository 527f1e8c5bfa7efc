package runner

import (
	"slices"

	"weir/internal/jobs"
	"weir/internal/roleconfig"
	"weir/topology"
)

// updateWorkStealing tells each local role of a pipeline whether idle nodes may take over its records. That requires
// another node that serves the role, and rules out two kinds of incoming edge:
//
//   - A keyed edge, because all records of a key must go to the same node.
//   - A lossy edge. With work stealing, a node accepts fewer records in advance, and such an edge would drop the rest.
//
// Jobs that have fanned out also need records to wait at their senders, which then serve the jobs in turn.
func (rn *Runner) updateWorkStealing(p topology.Pipeline, roster []topology.Node) {
	var index *topology.Index
	for _, r := range p.Roles {
		running := rn.findRole(roleconfig.Key{Pipeline: p.Name, Role: r.Name})
		if running == nil || running.cfg.Handler == nil {
			continue
		}
		if index == nil {
			index = p.Index()
		}
		keyedOrLossy := slices.ContainsFunc(index.In(r.Name), func(e topology.Edge) bool {
			_, keyed := index.Key(e)
			return keyed || index.LossyOf(e) != "" // LossyOf returns the edge's drop policy, if it has one.
		})
		hasPeers := slices.ContainsFunc(roster, func(n topology.Node) bool { return n.ID != rn.Self.ID && p.ServedBy(n, r.Name) })
		takesJobs := jobs.HasJobTap(p)
		if takesJobs && running.outlet != nil {
			running.outlet.QueueByJob(jobs.PriorityOf)
		}
		if takesJobs && !hasPeers && !keyedOrLossy && followsHandler(p, r.Name) {
			running.inlet.LimitIntake()
		} else {
			running.inlet.Share(hasPeers && !keyedOrLossy) // turns work stealing on or off
		}
	}
}
