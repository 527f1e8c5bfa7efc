package node

import (
	"encoding/json"
	"slices"

	"weir/internal/state/host"
	"weir/internal/state/operator"
	"weir/internal/state/store"
	"weir/internal/step"
	"weir/internal/step/window"
	"weir/node/job"
	"weir/node/spec"
	"weir/stream"
	"weir/topology"
)

// assembleStateful returns what runs a step with state over the store of its shard.
func assembleStateful(f *spec.File, name string, opt AssembleOptions) host.Open {
	r := f.Roles[name]
	format, _ := json.Marshal(stateFormat(*r.Step)) // Settings can be encoded.
	return func(st store.Store, shard host.Shard) (stream.SpoolTap, stream.Sink, error) {
		inputs := newWindowInputs(f, shard, opt)
		op, err := step.NewOperator(step.Config{
			Role: name, Settings: *r.Step, Log: opt.Log,
			Deadline: r.Deadline, RecordMax: f.Pipeline.RecordMax,
			OneToOne: shard.Records == "line", Unnumbered: !f.Numbers(name), Tombstones: tombstonePorts(f, name),
			Endless: r.Expires && !inputs.ends, Inputs: inputs.get, DeadRow: deadRow(shard), Hooks: shard.Hooks,
		})
		if err != nil {
			return nil, nil, &stream.ConfigError{Err: err}
		}
		ofJobs := jobHeaders(shard)
		return operator.New(st, op, operator.Config{
			Role: name, Format: string(format), Kept: shard.Kept, UntilAck: ofJobs,
			HoldAcks: r.Dedupes() && (opt.DataDir == "" || ofJobs != "" || inputs.needsAcks()),
			HasEdge: func(port string) bool {
				p, known := shard.State().Pipeline(shard.Pipeline)
				return known && slices.ContainsFunc(p.Graph.Edges, func(e topology.Edge) bool { return e.From == name && e.Port == port })
			},
		})
	}
}

// jobHeaders returns the prefix of the headers that tie a record to its job; "": no jobs reach the role.
// An ack may end the job, and later roles drop the records of a job that has ended.
func jobHeaders(shard host.Shard) string {
	p, _ := shard.State().Pipeline(shard.Pipeline)
	whole := p.Whole()
	above := whole.Index().Upstream(nil, shard.Role)
	if slices.ContainsFunc(whole.Roles, func(r topology.Role) bool { return r.Jobs != nil && above[r.Name] }) {
		return job.HeaderJob
	}
	return ""
}

// expiresByFile reports whether a dedupe downstream of a tap needs a clock for each file, since these may overlap in time.
func expiresByFile(f *spec.File, tap string) bool {
	for _, r := range f.Roles {
		if kind := r.Feeds[tap].Kind; r.Dedupes() && r.Step.Dedupe.Within > 0 && (kind == window.Followed || kind == window.Watched) {
			return true
		}
	}
	return false
}
