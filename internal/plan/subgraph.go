package plan

// A test case of `weir test` may inject input at any role, and then runs only the roles from there on. This file computes
// that subgraph, and determines what a test may expect of a role's output.

import (
	"slices"

	"weir/internal/configkey"
	"weir/topology"
)

// A Subgraph is the part of a pipeline that receives records when input is injected at some of its roles.
type Subgraph struct {
	// Pipeline contains the reached roles and their edges. No edge is lossy, because drops would differ between runs.
	Pipeline topology.Pipeline
	// Reached is the set of roles that receive records.
	Reached map[string]bool
	// Starved is the set of merges that can never complete. The input is injected downstream of their fork, so at least one
	// of the branches that they wait for gets no records. In Pipeline these merges are replaced by sinks.
	Starved map[string]bool
}

// Emits reports whether a role sends records downstream within the subgraph.
func (s Subgraph) Emits(name string) bool {
	role, _ := s.Pipeline.Role(name)
	return s.Reached[name] && role.Kind != topology.KindSink
}

// SubgraphFrom returns the subgraph that receives records when input is injected at inputRoles.
func (p *Plan) SubgraphFrom(inputRoles ...string) Subgraph {
	sub := Subgraph{Starved: make(map[string]bool)}
	for _, inputRole := range inputRoles {
		downstream := p.Downstream(inputRole)
		getsNoInput := func(e topology.Edge) bool { return e.From != inputRole && !downstream[e.From] }
		for name := range downstream {
			if p.role(name).Merge != nil && slices.ContainsFunc(p.index.In(name), getsNoInput) {
				sub.Starved[name] = true
			}
		}
	}
	// The search does not continue past a merge that can never complete.
	sub.Reached = p.index.Downstream(func(role string) bool { return sub.Starved[role] }, inputRoles...)
	for _, inputRole := range inputRoles {
		sub.Reached[inputRole] = true
	}
	full := p.file.Pipeline
	sub.Pipeline = topology.Pipeline{Name: full.Name, RecordMax: full.RecordMax}
	for _, r := range full.Roles {
		switch {
		case !sub.Reached[r.Name]:
			continue
		case sub.Starved[r.Name]:
			r = topology.Role{Name: r.Name, Kind: topology.KindSink}
		case r.Kind == topology.KindTap:
			// Keep only the tap's framing (Records) and its rule for distributing records among its edges (Send).
			r = topology.Role{Name: r.Name, Kind: r.Kind, Records: r.Records, Send: r.Send}
		}
		sub.Pipeline.Roles = append(sub.Pipeline.Roles, r)
	}
	sub.Pipeline.Graph.Edges = slices.DeleteFunc(slices.Clone(full.Graph.Edges), func(e topology.Edge) bool { return !sub.Emits(e.From) })
	// Keys has the routing keys of the keyed edges.
	sub.Pipeline.Keys = slices.DeleteFunc(slices.Clone(full.Keys), func(k topology.EdgeKey) bool { return !sub.Emits(k.From) })
	return sub
}

// InjectedInput returns the form in which a test must inject input at a role: the framing (Lines, Blocks or Files) that
// the role normally receives, and the routing key of its first incoming edge, if the file declares one.
func (p *Plan) InjectedInput(name string) (framing string, key topology.Key, keyed bool) {
	in := p.index.In(name)
	if len(in) == 0 {
		return p.role(name).Records, key, false
	}
	key, keyed = p.index.Key(in[0])
	// An edge into a merge or an ordered role has a key that weir adds itself. Report only keys from the file.
	keyed = keyed && !key.IsForAssembly()
	// The field Records is the framing of a role's output. A tap or a whole-input role (isRecordSource) chooses that framing.
	// Any other role either emits lines or keeps the framing of its input, and in the latter case the answer lies further
	// upstream.
	framing = p.role(in[0].From).Records
	if !p.isRecordSource(in[0].From) && framing != Lines && !p.ConvertsSlices(in[0].From) {
		framing, _, _ = p.InjectedInput(in[0].From)
	}
	return framing, key, keyed
}

// Ports returns the named ports of a role, sorted.
func (p *Plan) Ports(name string) (ports []string) {
	switch r := p.role(name); r.kind {
	case KindTap, KindSink, KindWhole, KindTotal: // KindTotal is the role that adds up an aggregate's partial sums.
		return nil
	case KindOperator: // a stateful step, such as dedupe
		ports = append(ports, r.stepTraits.Ports...)
	case KindProgram:
		ports = append(ports, topology.PortErr) // the program's stderr
	}
	for _, e := range p.index.Out(name) {
		if e.Port != "" {
			ports = append(ports, e.Port)
		}
	}
	return configkey.SortedUnique(append(ports, topology.PortDead))
}

// PreservesOrder reports whether the lines of each source are guaranteed to be in order, either as a sink stores them
// or as any other role emits them.
func (p *Plan) PreservesOrder(name string) bool {
	r, in := p.role(name), p.index.In(name)
	if r.kind == KindSink {
		// An ordered sink (Order) restores the order itself. Any other sink keeps it only if it writes one stream of bytes, on
		// one node, from a single unkeyed edge whose lines are in order.
		return r.Order || r.sinkTraits.WritesByteStream() && r.Nodes == 1 && len(in) == 1 && !p.hasKeyedInput(name) && p.PreservesOrder(in[0].From)
	}
	// A whole-input role without keyed input runs its program once, and forwards the output as the program printed it.
	return r.kind == KindWhole && !p.hasKeyedInput(name)
}

// SplitsAtPort reports whether an additional edge at a port would take records away from the existing edges. That is so
// under `send: split`, where each record goes to only one edge.
func (p *Plan) SplitsAtPort(name, port string) bool {
	return p.role(name).Send == topology.SendSplit && len(p.DownstreamOfPort(name, port)) > 0
}

// DownstreamOfPort returns the set of roles that receive the records which leave a role through a port.
func (p *Plan) DownstreamOfPort(name, port string) map[string]bool {
	return p.ReachableVia(name, func(e topology.Edge) bool { return e.From != name || e.Port == port })
}
