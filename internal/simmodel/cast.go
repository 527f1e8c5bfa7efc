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

// A cast says what plays a role in a simulation.
type cast int

const (
	castStep    cast = iota // the real step, merge or Go function, in virtual time
	castProgram             // the real program, in real time
	castMock                // the reply that a test gives
	castPass                // a stand-in that passes its input on
	castTap
	castSink
)

func (p *Pipeline) castOf(name string) cast {
	r := p.File.Roles[name]
	_, mocked := p.opt.Replies[name]
	program := len(r.Exec) > 0 || r.Sh != ""
	function := p.plan.StepTraits(name).Func != ""
	switch {
	case r.Tap != nil:
		return castTap
	case r.Sink != nil:
		return castSink
	case len(p.opt.Samples) == 0:
		return castPass
	case program && p.opt.Programs:
		return castProgram
	case function && p.opt.Programs, !program && !function && r.HTTP == nil && !p.asksServer(name):
		return castStep
	case mocked:
		return castMock
	}
	return castPass
}

// asksServer reports whether a role is a lookup in a table of another process.
func (p *Pipeline) asksServer(name string) bool {
	table := p.plan.StepTraits(name).Table
	return table != nil && table.Path == ""
}

// assemble makes a role as a node does. The caller replaces a tap or a sink, and by env.Whole the program of a whole role.
func (p *Pipeline) assemble(name string, env assemble.Env) (node.Role, error) {
	r, own := p.File.Roles[name], p.planFor(env.DataDir)
	env.Funcs = p.opt.Funcs
	switch p.castOf(name) {
	case castStep, castProgram:
		if r.Batch != nil { // Virtual time stands still while a program has records, so no more would come to fill a batch.
			r.Batch = &spec.Batch{Lines: r.Batch.Lines}
			own = own.WithRole(name, r)
		}
		return assemble.BuildRole(own, name, env)
	case castMock:
		return testcases.BuildMockRole(own, name, testcases.Mock{Reply: p.opt.Replies[name]}, env)
	case castTap:
		return assemble.BuildRole(withTap(own, name, spec.Role{Tap: &spec.Tap{Stdin: true}}), name, env)
	case castSink:
		return assemble.BuildRole(own.WithDiscardSink(name), name, env)
	}
	var made node.Role
	var err error
	if s := own.StepTraits(name); own.Kind(name) == plan.KindMerge || r.Step != nil && s.Func == "" && s.Table == nil {
		made, err = assemble.BuildRole(own, name, env)
	} else {
		made, err = testcases.BuildMockRole(own, name, testcases.Mock{Reply: "{}"}, env)
	}
	if made.Handler != nil {
		made.Handler = p.passOn(name)
	}
	if own.Kind(name) == plan.KindOperator {
		made.Shard = openPasser
	}
	return made, err
}

// passOn returns a handler that emits each record, or the first part of a merge, at one of the role's ports.
func (p *Pipeline) passOn(name string) stream.Handler {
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
		out.Port = ports[sumOf(&r)%uint64(len(ports))]
		return e.Emit(ctx, out)
	})
}

// Miscast returns an error if the whole sample has become dead letters downstream of a stand-in, so that faults would meet nothing.
func (r *Run) Miscast() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, in := range r.inputs {
		if slices.Contains(in.acked[:min(len(in.sample)/in.block+1, len(in.acked))], false) {
			return nil
		}
	}
	failing := make(map[string]bool)
	for at := range r.stored {
		if !at.dead {
			return nil
		}
		failing[at.role] = true
	}
	for _, role := range slices.Sorted(maps.Keys(failing)) {
		upstream := r.p.plan.Upstream(role)
		for _, name := range r.p.roles() {
			if !upstream[name] || r.p.castOf(name) != castPass {
				continue
			}
			remedy := "mock it in a test"
			switch {
			case r.p.asksServer(name):
				remedy = "simulate a copy of the pipeline that looks up in a file"
			case r.p.plan.Kind(name) != plan.KindEndpoint:
				remedy = "add --programs, or " + remedy
			}
			return fmt.Errorf("role %s rejects every line, since the modelled %s only passes its input on: %s", role, name, remedy)
		}
	}
	return nil
}
