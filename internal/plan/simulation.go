package plan

// The simulator (weir sim) runs a pipeline under injected faults, and compares its output with that of a fault-free
// run. The queries in this file identify where timing and faults may legitimately change a result. The simulator
// tolerates only those differences.

import (
	"slices"

	"weir/topology"
)

// IsReplicated reports whether the state of a role in the user's file has a replica, provided that a second node serves
// the role.
func (p *Plan) IsReplicated(name string) bool {
	// weir runs an aggregate as two roles, of which the second holds the state. StateOwner returns that one, or name itself
	// for any other role. Copies is the number of nodes that hold the state, where 0 means two.
	stateOwner := p.StateOwner(name)
	return p.Storage(stateOwner) == StorageShards && p.role(stateOwner).Copies != 1
}

// An OutEdge is an outgoing edge of a role, together with its drop policy.
type OutEdge struct {
	topology.Edge
	DropPolicy topology.Lossy // "" if the edge is not lossy
}

// OutEdges returns the outgoing edges of a role.
func (p *Plan) OutEdges(name string) (edges []OutEdge) {
	for _, e := range p.index.Out(name) {
		edges = append(edges, OutEdge{e, p.index.LossyOf(e)})
	}
	return edges
}

// ReachesAppendingSink reports whether a sink downstream of a role would store a line twice if it received that line
// under two different IDs. Only sinks that upsert would not.
func (p *Plan) ReachesAppendingSink(name string) bool {
	return p.anyRole(p.Downstream(name), func(r *roleInfo) bool { return r.kind == KindSink && !r.sinkTraits.Upserts })
}

// ClockDependentRoles returns the roles downstream of any role that has the key "every", and so emits a result for each
// period of wall-clock time.
func (p *Plan) ClockDependentRoles() map[string]bool {
	return p.Downstream(slices.DeleteFunc(slices.Clone(p.names), func(name string) bool { return p.role(name).Every == 0 })...)
}

// HasTimingDependentInput reports whether a role is the final stage of an aggregate (KindTotal), and is downstream of a
// stateful step (KindOperator). The first stage of an aggregate computes partial sums for each block, and the final
// stage adds them up. Timing decides how a stateful step's output is divided into blocks. The partial sums that such a
// role receives therefore differ from run to run, and the simulator must not compare them.
func (p *Plan) HasTimingDependentInput(name string) bool {
	isOperator := func(r *roleInfo) bool { return r.kind == KindOperator }
	return p.Kind(name) == KindTotal && p.anyRole(p.Upstream(name), isOperator)
}

// ExtraPartitions returns how many partitions reach a role in addition to those of its taps. A whole-input role
// (mode: whole) upstream that is sharded over n nodes emits the result of each shard as a partition, which adds n-1.
func (p *Plan) ExtraPartitions(name string) (n int) {
	for upstream := range p.Upstream(name) {
		if p.Kind(upstream) != KindOperator && p.Storage(upstream) == StorageShards { // a role with shards that is not a stateful step
			n += p.role(upstream).Nodes - 1
		}
	}
	return n
}

// StubGraph returns a simplified graph, and its lossy edges, for a simulation in which a generic test handler (a stub)
// replaces every role. A stub cannot choose among ports. Each edge from a named port of a step, other than "dead",
// therefore starts at the default port instead, and receives all records.
func (p *Plan) StubGraph() (g topology.Graph, lossy []topology.EdgeLossy) {
	for _, e := range p.file.Pipeline.Graph.Edges {
		drops := p.index.LossyOf(e)
		if p.role(e.From).Step != nil && e.Port != topology.PortDead {
			e.Port = ""
		}
		if slices.Contains(g.Edges, e) {
			continue
		}
		g.Edges = append(g.Edges, e)
		if drops != "" {
			lossy = append(lossy, topology.EdgeLossy{Edge: e, DropPolicy: drops})
		}
	}
	return g, lossy
}
