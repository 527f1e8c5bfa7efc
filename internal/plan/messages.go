package plan

// What the graph means for the messages of a broker.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/topology"
)

// tombstonePorts returns the ports of a role that lead to a sink of messages. Only that can store a tombstone, and none passes a whole role.
func (p *Plan) tombstonePorts(name string) (ports []string) {
	var sinks []string
	for sink, r := range p.roles {
		if r.sink.Stores == connector.StoresMessages {
			sinks = append(sinks, sink)
		}
	}
	if len(sinks) == 0 {
		return nil
	}
	leads := func(e topology.Edge) bool {
		to := p.of(e.To)
		return carriesResults(e) && (!to.kind.HasState() || to.step.Stateful)
	}
	for i, roles := 0, sinks; i < len(roles); i++ {
		for _, e := range p.index.In(roles[i]) {
			if leads(e) && !slices.Contains(roles, e.From) {
				roles = append(roles, e.From)
			}
			if leads(e) && e.From == name {
				ports = append(ports, e.Port)
			}
		}
	}
	slices.Sort(ports) // The IDs of outputs depend on their order.
	return slices.Compact(ports)
}

// PassesTombstones reports whether a role hands tombstones on by its plain edges.
func (p *Plan) PassesTombstones(name string) bool {
	return slices.Contains(p.tombstonePorts(name), "")
}

// mixesMessages returns a role at which the lines of a tap's block would lose their messages, before a filter reads $meta; "" = none.
// Only built-in steps keep track of them, and a key takes blocks apart.
func (p *Plan) mixesMessages(tap string) string {
	if !p.of(tap).tap.Headers {
		return ""
	}
	hides := func(name string) bool { return p.reads(name) && p.of(name).kind != KindOperator } // It runs no filter on these lines.
	below := p.index.Downstream(p.makesLines, tap)
	names := slices.Sorted(maps.Keys(below))
	readers := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return hides(name) || !step.SourceUsage(p.of(name).Step).Meta })
	above := p.index.Upstream(p.makesLines, readers...)
	for _, name := range names {
		if hides(name) || !above[name] && !slices.Contains(readers, name) {
			continue
		}
		for _, e := range p.index.In(name) {
			if key, _ := p.index.Key(e); key.OfLines() || p.of(name).Step == nil {
				return name
			}
		}
	}
	return ""
}

// lintMeta refuses blocks in which a filter could not tell the messages apart.
func (p *Plan) lintMeta(tap string) []string {
	if role := p.mixesMessages(tap); role != "" && p.of(tap).Records == Blocks {
		return []string{fmt.Sprintf("has records: block, and its lines lose their $meta at role %s: leave records out", role)}
	}
	return nil
}

// checkMeta refuses a step that begins to read $meta while the taps run, since these would not send it.
func (p *Plan) checkMeta(name string, adopted pipefile.Role) error {
	if !step.SourceUsage(adopted.Step).Meta || step.SourceUsage(p.of(name).Step).Meta {
		return nil
	}
	for tap := range p.index.Upstream(p.makesLines, name) {
		if p.of(tap).tap.Headers {
			return fmt.Errorf("the cluster's filter reads $meta, and that of its file does not: start it and the nodes of role %s with the pipeline's file", tap)
		}
	}
	return nil
}
