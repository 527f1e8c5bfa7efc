package plan

// Messages from a broker such as Kafka have properties that plain lines lack. They may be tombstones, which here means
// messages without a value. They also have a key and headers, which jq filters read as $meta. This file decides where
// in the graph these properties are preserved.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/topology"
)

// tombstonePorts returns the ports through which a role forwards tombstones, sorted; "" is the default port. These are
// the ports that lead to a sink which writes to a broker, because only such a sink can store a tombstone. No tombstone
// passes through an aggregate or a program in "mode: whole".
func (p *Plan) tombstonePorts(name string) (ports []string) {
	var sinks []string
	for sink, r := range p.roles {
		if r.sinkTraits.Stores == connector.StoresMessages {
			sinks = append(sinks, sink)
		}
	}
	if len(sinks) == 0 {
		return nil
	}
	carriesTombstones := func(e topology.Edge) bool {
		to := p.role(e.To)
		// A result edge carries regular output, not dead letters or stderr. Of the roles with state, only a stateful step such
		// as dedupe passes tombstones on.
		return IsResultEdge(e) && (!to.kind.HasState() || to.stepTraits.Stateful)
	}
	// Search backward from the sinks. roles grows during the loop.
	for i, roles := 0, sinks; i < len(roles); i++ {
		for _, e := range p.index.In(roles[i]) {
			if carriesTombstones(e) && !slices.Contains(roles, e.From) {
				roles = append(roles, e.From)
			}
			if carriesTombstones(e) && e.From == name {
				ports = append(ports, e.Port)
			}
		}
	}
	slices.Sort(ports) // The IDs of outputs depend on the order of the ports.
	return slices.Compact(ports)
}

// PassesTombstones reports whether a role forwards tombstones on its default port.
func (p *Plan) PassesTombstones(name string) bool {
	return slices.Contains(p.tombstonePorts(name), "")
}

// roleLosingMeta returns a role at which $meta would be lost before a filter reads it, or "" if there is none. It
// assumes that the tap emits blocks, in which each line comes from a different message.
//
// Only built-in steps keep track of which line of a block belongs to which message, so any other role loses $meta. So
// does an edge that routes each line by its key, because it splits the blocks.
func (p *Plan) roleLosingMeta(tap string) string {
	if !p.role(tap).tapTraits.Headers { // The tap's records have no $meta.
		return ""
	}
	// A role with state starts new records, and runs no filters on the tap's own lines. The exception is a stateful step
	// (KindOperator).
	cannotReadMeta := func(name string) bool { return p.isRecordSource(name) && p.role(name).kind != KindOperator }
	// Find the roles that the tap's lines reach. The search stops at roles that create new lines, such as aggregates.
	downstream := p.index.Downstream(p.createsNewLines, tap)
	names := slices.Sorted(maps.Keys(downstream))
	// SourceUsage reports what a step's filters read about the source of a line, such as $meta.
	metaReaders := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return cannotReadMeta(name) || !step.SourceUsage(p.role(name).Step).Meta })
	feedsMetaReader := p.index.Upstream(p.createsNewLines, metaReaders...)
	for _, name := range names {
		if cannotReadMeta(name) || !feedsMetaReader[name] && !slices.Contains(metaReaders, name) {
			continue
		}
		for _, e := range p.index.In(name) {
			if key, _ := p.index.Key(e); key.OfLines() || p.role(name).Step == nil { // OfLines: each line is routed separately.
				return name
			}
		}
	}
	return ""
}

// lintMeta rejects a tap that emits blocks of lines, if a filter downstream could not distinguish the messages in them.
func (p *Plan) lintMeta(tap string) []string {
	if role := p.roleLosingMeta(tap); role != "" && p.role(tap).Records == Blocks {
		return []string{fmt.Sprintf("has records: block, and its lines lose their $meta at role %s: remove records", role)}
	}
	return nil
}

// checkMetaAvailable returns an error if the cluster's version of a step reads $meta, and the version in this node's
// pipeline file does not. The running taps were planned from such a file too, and so would not send the metadata.
func (p *Plan) checkMetaAvailable(name string, clusterRole pipefile.Role) error {
	if !step.SourceUsage(clusterRole.Step).Meta || step.SourceUsage(p.role(name).Step).Meta {
		return nil
	}
	for tap := range p.index.Upstream(p.createsNewLines, name) {
		if p.role(tap).tapTraits.Headers {
			return fmt.Errorf("the cluster's filter reads $meta, and that of its file does not: start it and the nodes of role %s with the pipeline's file",
				tap)
		}
	}
	return nil
}
