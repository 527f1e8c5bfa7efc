package runner

import (
	"slices"

	"weir/topology"
)

// updateWorkStealing tells each local role of a pipeline whether idle nodes may take over its records. That requires
// another node that serves the role, and no keyed or lossy incoming edge. A key ties records to one node. With work
// stealing, a node accepts fewer records in advance, and a lossy edge would drop those that it does not accept.
func (rn *Runner) updateWorkStealing(p topology.Pipeline, roster []topology.Node) {
	var index *topology.Index
	for _, r := range p.Roles {
		running := rn.findRole(Key{p.Name, r.Name})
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
		running.inlet.Share(hasPeers && !keyedOrLossy) // turns work stealing on or off
	}
}

// Hungry reports whether the handler could work on more records than it has. A swappableHandler wraps the handler of a
// role whose program can be replaced, and holds both versions during the replacement. The oldest version is the one
// whose processes are running, so it gives the answer.
func (sw *swappableHandler) Hungry() bool {
	h, ok := sw.oldestHandler().Handler.(interface{ Hungry() bool })
	return !ok || h.Hungry()
}
