package simmodel

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"weir/internal/assemble"
	"weir/internal/plan"
	"weir/internal/run/testcases"
	"weir/node"
	"weir/node/spec"
	"weir/stream"
	"weir/topology"
)

// A roleImpl says how a role of the user's pipeline is implemented in a simulation. Built-in steps run for real. Taps
// and sinks are replaced by in-memory models. A model tap emits the sample, which is the example input that the user
// has supplied. Whatever would reach outside the simulation is replaced by a mock or a stub, except for programs and Go
// functions if Options.Programs is set.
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
	_, mocked := p.opt.Replies[name]
	isProgram := len(r.Exec) > 0 || r.Sh != ""
	isFunc := p.plan.StepTraits(name).Func != ""
	switch {
	case r.Tap != nil:
		return implModelTap
	case r.Sink != nil:
		return implModelSink
	case len(p.opt.Samples) == 0:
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

// isRemoteLookup reports whether a role is a lookup step whose table is on a database server.
func (p *Pipeline) isRemoteLookup(name string) bool {
	table := p.plan.StepTraits(name).Table
	return table != nil && table.Path == ""
}

// buildRole builds the named role as a real node would, with the implementation that implOf chooses. For a tap or a
// sink it builds a placeholder, which the caller replaces. To replace the program of a whole-input role, the caller
// sets the field env.Whole.
func (p *Pipeline) buildRole(name string, env assemble.Env) (node.Role, error) {
	r, nodePlan := p.File.Roles[name], p.nodePlan(env.DataDir)
	env.Funcs = p.opt.Funcs
	switch p.implOf(name) {
	case implRealStep, implRealProgram:
		// Do not wait for a batch to fill: virtual time stands still while a program has records, so no more would
		// come.
		if r.Batch != nil {
			r.Batch = &spec.Batch{Lines: r.Batch.Lines}
			nodePlan = nodePlan.WithRole(name, r)
		}
		return assemble.BuildRole(nodePlan, name, env)
	case implMock:
		return testcases.BuildMockRole(nodePlan, name, testcases.Mock{Reply: p.opt.Replies[name]}, env)
	case implModelTap:
		return assemble.BuildRole(withTap(nodePlan, name, spec.Role{Tap: &spec.Tap{Stdin: true}}), name, env)
	case implModelSink:
		return assemble.BuildRole(nodePlan.WithDiscardSink(name), name, env)
	}
	var built node.Role
	var err error
	// A merge, or a step that needs neither a Go function nor a lookup table, can be built for real. Either way, a stub
	// then replaces the role's logic.
	if s := nodePlan.StepTraits(name); nodePlan.Kind(name) == plan.KindMerge || r.Step != nil && s.Func == "" && s.Table == nil {
		built, err = assemble.BuildRole(nodePlan, name, env)
	} else {
		built, err = testcases.BuildMockRole(nodePlan, name, testcases.Mock{Reply: "{}"}, env)
	}
	if built.Handler != nil {
		built.Handler = p.passThroughHandler(name)
	}
	if nodePlan.Kind(name) == plan.KindOperator { // a stateful step, which runs over a shard instead of as a handler
		built.Shard = openPassThroughShard
	}
	return built, err
}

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

// Miscast returns an error if a pass-through stub is an unsuitable substitute for its role, so that nothing is left to
// test. That is the case if the entire sample has become dead letters downstream of a stub, because faults would then
// have no output to affect.
func (r *Run) Miscast() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	// Decide nothing until each partition has emitted its entire sample once, in records of blockLines lines, and those
	// records have been acked.
	for _, in := range r.inputs {
		if slices.Contains(in.acked[:min(len(in.sample)/in.blockLines+1, len(in.acked))], false) {
			return nil
		}
	}
	failing := make(map[string]bool)
	for dest := range r.stored {
		if !dest.dead { // a line has reached a role, rather than its dead letters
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
			case r.pipeline.plan.Kind(name) != plan.KindEndpoint:
				remedy = "add --programs, or " + remedy
			}
			return fmt.Errorf("role %s rejects every line, since the modelled %s only passes its input on: %s", role, name, remedy)
		}
	}
	return nil
}
