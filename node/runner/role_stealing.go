package runner

import (
	"slices"

	"weir/topology"
)

// updateWorkStealing tells each local role of a pipeline whether idle nodes may take over its records. That requires
// another node that serves the role, and no keyed or lossy incoming edge. A key ties records to one node, and a lossy
// edge would drop the records that a node does not prefetch.
func (rn *Runner) updateWorkStealing(p topology.Pipeline, roster []topology.Node) {
	var index *topology.Index
	for _, r := range p.Roles {
		rr := rn.findRole(Key{p.Name, r.Name})
		if rr == nil || rr.cfg.Handler == nil {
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
		rr.inlet.Share(hasPeers && !keyedOrLossy) // turns work stealing on or off
	}
}

// Hungry reports whether the handler is waiting for input, that is, could work on more records than it has.
func (sw *swappableHandler) Hungry() bool {
	h, ok := sw.oldestHandler().Handler.(interface{ Hungry() bool })
	return !ok || h.Hungry()
}
