package spec

import "weir/topology"

// copiesMax is the most copies of a role's state: an owner and a backup.
const copiesMax = 2

// Sharded reports whether an aggregate's total or a program of mode: whole keeps its input in shards, which other nodes can take over.
// Otherwise it keeps spool files on one node.
func (r Role) Sharded() bool {
	if r.Mode != topology.KindWhole || r.Local {
		return false
	}
	return r.Nodes > 1 || r.Copies > 1 || r.Copies == 0 && r.Step != nil
}
