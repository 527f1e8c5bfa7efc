package plan

import (
	"slices"

	"weir/internal/pipefile"
	"weir/topology"
)

// defaultKeyOrder keeps the order of the messages that a Kafka sink writes with keys. Those are its own, or come from a Kafka tap.
// The default does not apply where the graph allows no order, as with several nodes or a keyed edge.
func (p *Plan) defaultKeyOrder(name string) []pipefile.Default {
	r := p.role(name)
	if len(r.sinkTraits.Brokers) == 0 || p.file.HasKey(name, "order") || r.Nodes > 1 {
		return nil
	}
	upstream := p.index.Upstream(p.isRecordSource, name)
	readsKafka := func(other *roleInfo) bool { return len(other.tapTraits.Brokers) > 0 }
	if !p.file.HasKey(name, "sink.kafka.key") && !p.anyRole(upstream, readsKafka) || !p.allowsOrder(name) {
		return nil
	}
	return []pipefile.Default{{Role: name, Key: "order", Value: "source", Reason: "the last message of a key must be the newest", LaterSet: 2}}
}

// allowsOrder reports whether `order: source` would give a role no problem that it does not have already.
func (p *Plan) allowsOrder(name string) bool {
	countProblems := func(order bool) int {
		f := p.file.Clone()
		r := f.Roles[name]
		r.Order = order
		f.Roles[name] = r
		trial := buildPlan(f, RunMode{}).withDefaultFramings()
		pipeline, count := trial.file.Pipeline, 0
		pipeline.Roles = nil
		for _, role := range trial.names {
			pipeline.Roles = append(pipeline.Roles, trial.role(role).toTopologyRole(role))
			count += len(trial.lintMergeAndOrder(role))
		}
		problems, _ := pipeline.Validate().(topology.Problems)
		return count + len(problems)
	}
	return countProblems(true) <= countProblems(false)
}

// impliesOrder reports whether a sink keeps an order only so that the last line of each key wins, and not because its file asks for one.
func (p *Plan) impliesOrder(name string) bool {
	traits := p.role(name).sinkTraits
	if slices.ContainsFunc(p.file.Defaults(), func(d pipefile.Default) bool { return d.Role == name && d.Key == "order" }) {
		return len(traits.Brokers) > 0
	}
	return traits.Upserts && !(p.file.HasKey(name, "order") && p.file.AsWritten(name).Order)
}
