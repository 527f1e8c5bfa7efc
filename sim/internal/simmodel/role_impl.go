package simmodel

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"weir/internal/assemble"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/record/docbuffer"
	"weir/internal/run/testcases"
	"weir/internal/worker/workerconfig"
	"weir/node"
	"weir/stream"
	"weir/topology"
)

// A roleImpl says how a role of the user's pipeline is implemented in a simulation:
//
//   - Built-in steps run for real.
//   - Taps and sinks are replaced by in-memory models. A model tap emits the sample, the user's example input.
//   - Any other role would reach outside the simulation. It is replaced by its mock, a fixed reply that one of the
//     pipeline's tests defines, or else by a stub that passes its input through.
//
// If Options.Programs is set, programs and Go functions run for real too.
type roleImpl int

const (
	implRealStep    roleImpl = iota // the real step, merge or Go function, on the simulation's virtual clock
	implRealProgram                 // the real program, on the real clock; virtual time stands still meanwhile
	implMock                        // the fixed reply from one of the pipeline's tests
	implPassThrough                 // a stub that emits its input unchanged
	implModelTap                    // a modelTap, which emits the sample input
	implModelSink                   // a modelSink, which keeps the lines in memory for comparison
)

// implOf chooses the implementation of the named role.
func (p *Pipeline) implOf(name string) roleImpl {
	r := p.File.Roles[name]
	_, mocked := p.opt.Replies[name] // Replies holds the reply of each role's mock.
	isProgram := len(r.Exec) > 0 || r.Sh != ""
	isFunc := p.plan.Traits(name).Step.Func != ""
	switch {
	case r.Tap != nil:
		return implModelTap
	case r.Sink != nil:
		return implModelSink
	case len(p.opt.Samples) == 0: // Without a sample the taps emit plain numbers, which no role is meant to process.
		return implPassThrough
	case isProgram && p.opt.Programs:
		return implRealProgram
	case isFunc && p.opt.Programs, !isProgram && !isFunc && r.HTTP == nil && !p.isRemoteLookup(name):
		return implRealStep
	case mocked:
		return implMock
	}
	return implPassThrough
}

// isRemoteLookup reports whether a role is a "lookup" step, which looks up each line in a table, and that table is on a
// database server instead of in a file.
func (p *Pipeline) isRemoteLookup(name string) bool {
	table := p.plan.Traits(name).Step.Table
	return table != nil && table.Path == ""
}

// buildRole builds the named role as a real node would, with the implementation that implOf chooses. For a tap or a
// sink it builds a placeholder, which the caller replaces. buildRole does not replace the program of a whole-input role.
// The caller does that through env.Whole, a hook that modifies the configuration of such a role.
func (p *Pipeline) buildRole(name string, env assemble.Env) (node.Role, error) {
	r, nodePlan := p.File.Roles[name], p.nodePlan(env.DataDir)
	env.Funcs = p.opt.Funcs
	switch p.implOf(name) {
	case implRealStep, implRealProgram:
		// Remove the time for which the role waits for a batch to fill. Virtual time stands still while a program has records,
		// so that wait would never end, and no more records would come.
		if r.Batch != nil {
			r.Batch = &workerconfig.Batch{Lines: r.Batch.Lines}
			nodePlan = nodePlan.WithRole(name, r)
		}
		return assemble.BuildRole(nodePlan, name, env)
	case implMock:
		return testcases.BuildMockRole(nodePlan, name, testcases.Mock{Reply: p.opt.Replies[name]}, env)
	case implModelTap:
		return assemble.BuildRole(withTapAndDiscardSinks(nodePlan, name, pipefile.Role{Tap: &kinds.Tap{Stdin: true}}), name, env)
	case implModelSink:
		return assemble.BuildRole(nodePlan.WithDiscardSink(name), name, env)
	}
	var built node.Role
	var err error
	// The role is to be a stub. First build a role with the right settings, and then replace its logic. A merge, or a step
	// that needs neither a Go function nor a lookup table, can be built for real. Any other role is built as a mock.
	if s := nodePlan.Traits(name).Step; nodePlan.Kind(name) == plan.KindMerge || r.Step != nil && s.Func == "" && s.Table == nil {
		built, err = assemble.BuildRole(nodePlan, name, env)
	} else {
		built, err = testcases.BuildMockRole(nodePlan, name, testcases.Mock{Reply: "{}"}, env)
	}
	if built.Handler != nil {
		built.Handler = stubHandler{p.passThroughHandler(name), docbuffer.IsTakenBy(built.Handler)}
	}
	if nodePlan.Kind(name) == plan.KindOperator { // a stateful step, which runs over a shard instead of as a handler
		built.Shard = openPassThroughShard
	}
	return built, err
}

// stubHandler takes buffers exactly if the handler that it replaces does.
type stubHandler struct {
	stream.Handler
	takesBuffers bool
}

// TakesBuffers implements docbuffer.Consumer.
func (h stubHandler) TakesBuffers() bool { return h.takesBuffers }

// passThroughHandler returns a stub handler that emits each record unchanged, or the first part for a merge. A hash of
// the record selects one of the role's output ports.
func (p *Pipeline) passThroughHandler(name string) stream.Handler {
	var ports []string
	for _, e := range p.plan.OutEdges(name) {
		if e.Port != topology.PortDead && e.Port != topology.PortErr {
			ports = append(ports, e.Port)
		}
	}
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if len(ports) == 0 {
			return nil
		}
		out := r.Out
		if len(r.Parts) > 0 {
			out = r.Parts[0].Out
		}
		out.Port = ports[hashRecord(&r)%uint64(len(ports))]
		return e.Emit(ctx, out)
	})
}

// Miscast checks whether a pass-through stub is an unsuitable substitute for its role, and returns an error if so. That
// is the case if a role downstream of the stub cannot process the unchanged input, and has turned the entire sample into
// dead letters. The simulation would then test nothing, because faults would have no output to affect.
func (r *Run) Miscast() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	// Each element of r.inputs is a partition, which emits its sample in records of blockLines lines. in.acked has a flag for
	// each record. Decide nothing until the records that hold the first complete copy of each sample have been acked.
	for _, in := range r.inputs {
		if slices.Contains(in.acked[:min(len(in.sample)/in.blockLines+1, len(in.acked))], false) {
			return nil
		}
	}
	failing := make(map[string]bool)
	for dest := range r.linesAt {
		if !dest.dead { // A role has stored some lines as regular output, so not all are dead letters.
			return nil
		}
		failing[dest.role] = true
	}
	for _, role := range slices.Sorted(maps.Keys(failing)) {
		upstream := r.pipeline.plan.Upstream(role)
		for _, name := range r.pipeline.declaredRoles() {
			if !upstream[name] || r.pipeline.implOf(name) != implPassThrough {
				continue
			}
			remedy := "mock it in a test"
			switch {
			case r.pipeline.isRemoteLookup(name):
				remedy = "simulate a copy of the pipeline that looks up in a file"
			case r.pipeline.plan.Kind(name) != plan.KindEndpoint: // The role is not one that calls an HTTP endpoint.
				remedy = "add --programs, or " + remedy
			}
			return fmt.Errorf("role %s rejects every line, since the modelled %s only passes its input on: %s", role, name, remedy)
		}
	}
	return nil
}
