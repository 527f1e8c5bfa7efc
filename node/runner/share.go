package runner

import (
	"slices"

	"weir/topology"
)

// shareWork tells each role that runs here whether other nodes can take over its records. A key binds records to a node, and a lossy
// edge would drop what a node does not take ahead.
func (rn *Runner) shareWork(p topology.Pipeline, roster []topology.Node) {
	var x *topology.Index
	for _, r := range p.Roles {
		rr := rn.get(Key{p.Name, r.Name})
		if rr == nil || rr.cfg.Handler == nil {
			continue
		}
		if x == nil {
			x = p.Index()
		}
		bound := slices.ContainsFunc(x.In(r.Name), func(e topology.Edge) bool {
			_, keyed := x.Key(e)
			return keyed || x.LossyOf(e) != ""
		})
		others := slices.ContainsFunc(roster, func(n topology.Node) bool { return n.ID != rn.Self.ID && p.ServedBy(n, r.Name) })
		rr.inlet.Share(others && !bound)
	}
}

// Hungry reports whether the handler has use for more records than it has.
func (r *relay) Hungry() bool {
	h, ok := r.oldest().Handler.(interface{ Hungry() bool })
	return !ok || h.Hungry()
}
