package plan

// Where timing and faults may change a result. The simulator allows only such differences.

import (
	"slices"

	"weir/topology"
)

// IsReplicated reports whether the state of a role that the user has written has a copy, if a second node serves it.
func (p *Plan) IsReplicated(name string) bool {
	keeper := p.StateOwner(name)
	return p.Storage(keeper) == StorageShards && p.of(keeper).Copies != 1
}

// OutEdge is an edge that starts at a role.
type OutEdge struct {
	topology.Edge
	Drops topology.Lossy // "": it is not lossy
}

// OutEdges returns the edges that start at a role.
func (p *Plan) OutEdges(name string) (exits []OutEdge) {
	for _, e := range p.index.Out(name) {
		exits = append(exits, OutEdge{e, p.index.LossyOf(e)})
	}
	return exits
}

// ReachesAppendingSink reports whether a sink downstream of a role would store a line twice that it gets with two IDs.
func (p *Plan) ReachesAppendingSink(name string) bool {
	for after := range p.Downstream(name) {
		if r := p.of(after); r.kind == KindSink && !r.sink.Upserts {
			return true
		}
	}
	return false
}

// ClockDependentRoles returns the roles downstream of one whose periods follow the clock.
func (p *Plan) ClockDependentRoles() map[string]bool {
	return p.Downstream(slices.DeleteFunc(slices.Clone(p.names), func(name string) bool { return p.of(name).Every == 0 })...)
}

// HasTimingDependentInput reports whether a role is a total that gets partial sums of the output of a step with state. Timing cuts that into blocks.
func (p *Plan) HasTimingDependentInput(name string) bool {
	if p.Kind(name) != KindTotal {
		return false
	}
	for before := range p.Upstream(name) {
		if p.Kind(before) == KindOperator {
			return true
		}
	}
	return false
}

// ExtraPartitions counts the partitions that whole roles with several shards add to those of the taps upstream of a role.
func (p *Plan) ExtraPartitions(name string) (n int) {
	for before := range p.Upstream(name) {
		if p.Kind(before) != KindOperator && p.Storage(before) == StorageShards {
			n += p.of(before).Nodes - 1
		}
	}
	return n
}

// StubGraph returns the graph that stand-ins for all roles can run, and its lossy edges. Each route of a step gets all its records.
func (p *Plan) StubGraph() (g topology.Graph, lossy []topology.EdgeLossy) {
	for _, e := range p.file.Pipeline.Graph.Edges {
		drops := p.index.LossyOf(e)
		if p.of(e.From).Step != nil && e.Port != topology.PortDead {
			e.Port = ""
		}
		if slices.Contains(g.Edges, e) {
			continue
		}
		g.Edges = append(g.Edges, e)
		if drops != "" {
			lossy = append(lossy, topology.EdgeLossy{Edge: e, Drops: drops})
		}
	}
	return g, lossy
}
