package plan

// The part of a pipeline that a test runs, and what a test may expect of it.

import (
	"slices"

	"weir/internal/configkey"
	"weir/topology"
)

// Subgraph is what gets records when input enters at some roles of a pipeline.
type Subgraph struct {
	// Pipeline has these roles and their edges. No edge stays lossy, since its drops would differ from run to run.
	Pipeline topology.Pipeline
	// Reached has the names of these roles.
	Reached map[string]bool
	// Starved has the merges that lack a branch, since an input enters after their fork. They become sinks.
	Starved map[string]bool
}

// Emits reports whether a role sends records on in the part.
func (part Subgraph) Emits(name string) bool {
	logged, _ := part.Pipeline.Role(name)
	return part.Reached[name] && logged.Kind != topology.KindSink
}

// SubgraphFrom returns the part that begins at these roles.
func (p *Plan) SubgraphFrom(entries ...string) Subgraph {
	part := Subgraph{Starved: make(map[string]bool)}
	for _, entry := range entries {
		downstream := p.Downstream(entry)
		unfed := func(e topology.Edge) bool { return e.From != entry && !downstream[e.From] }
		for name := range downstream {
			if p.of(name).Merge != nil && slices.ContainsFunc(p.index.In(name), unfed) {
				part.Starved[name] = true
			}
		}
	}
	part.Reached = p.index.Downstream(func(role string) bool { return part.Starved[role] }, entries...)
	for _, entry := range entries {
		part.Reached[entry] = true
	}
	all := p.file.Pipeline
	part.Pipeline = topology.Pipeline{Name: all.Name, RecordMax: all.RecordMax}
	for _, r := range all.Roles {
		switch {
		case !part.Reached[r.Name]:
			continue
		case part.Starved[r.Name]:
			r = topology.Role{Name: r.Name, Kind: topology.KindSink}
		case r.Kind == topology.KindTap:
			r = topology.Role{Name: r.Name, Kind: r.Kind, Records: r.Records, Send: r.Send}
		}
		part.Pipeline.Roles = append(part.Pipeline.Roles, r)
	}
	part.Pipeline.Graph.Edges = slices.DeleteFunc(slices.Clone(all.Graph.Edges), func(e topology.Edge) bool { return !part.Emits(e.From) })
	part.Pipeline.Keys = slices.DeleteFunc(slices.Clone(all.Keys), func(k topology.EdgeKey) bool { return !part.Emits(k.From) })
	return part
}

// InjectedInput returns how input enters at a role: its cut, and the key of the role's first edge, if the file gives it one.
func (p *Plan) InjectedInput(name string) (records string, key topology.Key, keyed bool) {
	in := p.index.In(name)
	if len(in) == 0 {
		return p.of(name).Records, key, false
	}
	key, keyed = p.index.Key(in[0])
	keyed = keyed && !key.Gathers()
	records = p.of(in[0].From).Records
	if !p.reads(in[0].From) && records != Lines {
		records, _, _ = p.InjectedInput(in[0].From)
	}
	return records, key, keyed
}

// Ports returns the named ports of a role, sorted.
func (p *Plan) Ports(name string) (ports []string) {
	switch r := p.of(name); r.kind {
	case KindTap, KindSink, KindWhole, KindTotal:
		return nil
	case KindOperator:
		ports = append(ports, r.step.Ports...)
	case KindProgram:
		ports = append(ports, topology.PortErr)
	}
	for _, e := range p.index.Out(name) {
		if e.Port != "" {
			ports = append(ports, e.Port)
		}
	}
	return configkey.SortedUnique(append(ports, topology.PortDead))
}

// PreservesOrder reports whether the lines of each source are in order: those that a sink stores, or those that another role emits.
func (p *Plan) PreservesOrder(name string) bool {
	r, in := p.of(name), p.index.In(name)
	if r.kind == KindSink {
		return r.Order || r.sink.WritesByteStream() && r.Nodes == 1 && len(in) == 1 && !p.keyed(name) && p.PreservesOrder(in[0].From)
	}
	return r.kind == KindWhole && !p.keyed(name) // weir passes the output of one run of one program on byte for byte.
}

// SplitsAtPort reports whether one more edge at a port would take records away from the others.
func (p *Plan) SplitsAtPort(name, port string) bool {
	return p.of(name).Send == topology.SendSplit && len(p.DownstreamOfPort(name, port)) > 0
}

// DownstreamOfPort returns the roles that get what leaves a role by a port.
func (p *Plan) DownstreamOfPort(name, port string) map[string]bool {
	return p.along(name, func(e topology.Edge) bool { return e.From != name || e.Port == port })
}
