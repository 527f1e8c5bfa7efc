package plan

// What steps, programs and whole roles must know of the rest of the pipeline.

import (
	"fmt"
	"slices"

	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/node/worker"
	"weir/stream"
	"weir/topology"
)

// StepConfig returns the plan of a built-in step, with or without state. It lacks what only a node has: Go code, a log and a store.
func (p *Plan) StepConfig(name string) step.Config {
	r := p.of(name)
	return step.Config{
		Role: name, Dir: p.file.Dir, Settings: *r.Step,
		Deadline: r.Deadline, RecordMax: p.file.Pipeline.RecordMax, Attempts: r.Attempts, Backoff: stream.Backoff(r.Backoff),
		OneToOne: r.Records == Lines, Unnumbered: !p.EmitsLineNumbers(name), Tombstones: p.tombstonePorts(name),
		Interleaves: p.interleaves(name), Endless: r.Expires, Pruning: p.pruning(name),
	}
}

// ProgramConfig returns the plan of a role's program. It lacks the node's name and its log.
func (p *Plan) ProgramConfig(name string) worker.Config {
	r := p.of(name)
	cfg := worker.Config{Exec: r.Exec, Sh: r.Sh, Dir: p.file.Dir, Env: r.Environ(), OK: r.OK, Pipeline: p.file.Pipeline.Name, Role: name}
	if r.kind == KindWhole {
		return cfg
	}
	cfg.Line = r.Mode == topology.KindLine
	cfg.Frame = r.Mode == topology.KindFrame
	cfg.Deadline = r.Deadline
	cfg.Attempts = r.Attempts
	cfg.Document = r.Document
	cfg.Batch = r.Batch
	cfg.Remember = p.remember(name)
	cfg.Procs = p.procs(r)
	cfg.Tombstones = p.PassesTombstones(name)
	cfg.RecordMax = p.file.Pipeline.RecordMax
	cfg.BlockMax = p.largeBlocks(name)
	return cfg
}

// EndpointConfig returns the plan of a role that makes HTTP requests.
func (p *Plan) EndpointConfig(name string) worker.HTTPConfig {
	r := p.of(name)
	return worker.HTTPConfig{
		URL: string(r.HTTP.URL), Header: r.HTTP.Headers(), Method: r.HTTP.Method, Timeout: r.HTTP.Timeout, Dead: r.HTTP.Dead, Retry: r.HTTP.Retry,
		Role: name, Document: r.Document, Batch: r.Batch, Attempts: r.Attempts, Capacity: r.Requests(),
		Tombstones: p.PassesTombstones(name), RecordMax: p.file.Pipeline.RecordMax, Remember: p.remember(name),
	}
}

// MergeConfig returns the plan of a merge without a program.
func (p *Plan) MergeConfig(name string) worker.MergeConfig {
	m := p.of(name).Merge
	return worker.MergeConfig{
		Object: m.As == "object", Array: m.As == "array", Conflict: m.Conflict, Sep: m.Sep,
		Lines: p.MergeReceivesBlocks(name), Tombstones: p.PassesTombstones(name), RecordMax: p.file.Pipeline.RecordMax,
	}
}

// ByteExactOutput returns Exact and Beside of a whole.Config: whether only files and stdout get the results of a role, each in one piece, and
// whether they get several results.
func (p *Plan) ByteExactOutput(name string) (exact, beside bool) {
	r := p.of(name)
	divides := func(e topology.Edge) bool {
		key, keyed := p.index.Key(e)
		return keyed && !key.Gathers()
	}
	for _, e := range p.index.Out(name) {
		to := p.of(e.To)
		writes := to.writesBytes() || to == noRole && p.way.Together
		if e.Port == "" && (!writes || divides(e) || p.index.LossyOf(e) != "" || len(p.index.In(e.To)) > 1) {
			return false, false
		}
	}
	several := r.Nodes > 1 || slices.ContainsFunc(p.index.In(name), divides)
	return r.kind != KindTotal && (p.way.Together || !several), several || r.Every > 0
}

// writesBytes reports whether the role is a sink that writes one stream, with the very bytes that it gets.
func (r *role) writesBytes() bool { return r.sink.WritesByteStream() && !r.sink.ByLine && r.Nodes < 2 }

// Ship makes f a pipeline for the nodes with --allow-exec. It sets topology.Role.Spec for each program, built-in step, endpoint and merge.
func Ship(f *pipefile.File) error {
	p := analyse(f, RunMode{})
	for i, logged := range f.Pipeline.Roles {
		if !f.IsShippable(logged.Name) {
			continue
		}
		var writers []string
		for _, e := range p.index.Out(logged.Name) {
			if logged.Kind == topology.KindWhole && p.of(e.To).writesBytes() {
				writers = append(writers, e.To)
			}
		}
		slices.Sort(writers)
		text, err := f.EncodeSpec(logged.Name, writers)
		if err != nil {
			return fmt.Errorf("role %s: %w", logged.Name, err)
		}
		f.Pipeline.Roles[i].Spec = text
	}
	first := f.Pipeline
	first.Name = topology.FirstPass(first.Name) // The name of a later pass is valid only with an owner, which it gets later.
	return first.Validate()
}

// Adopt returns the plan with a role that behaves as the cluster's pipeline says: see pipefile.File.Adopt. It returns p itself if the
// role needs no change.
func (p *Plan) Adopt(logged topology.Pipeline, name string) (*Plan, error) {
	f, err := p.file.Adopt(logged, name)
	switch {
	case err != nil:
		return nil, err
	case f == p.file:
		return p, nil
	}
	if err := p.checkMeta(name, f.Roles[name]); err != nil {
		return nil, err
	}
	return analyse(f, p.way), nil
}

// StepTraits returns the traits of a role's step. Any other role has none.
func (p *Plan) StepTraits(name string) step.Traits { return p.of(name).step }
