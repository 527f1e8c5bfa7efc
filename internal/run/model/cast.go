package model

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"weir/internal/run/cases"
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
	function := r.Step != nil && r.Step.Go != ""
	switch {
	case r.Tap != nil:
		return castTap
	case r.Sink != nil:
		return castSink
	case len(p.opt.Samples) == 0:
		return castPass
	case program && p.opt.Programs:
		return castProgram
	case function && p.opt.Programs, !program && !function && r.HTTP == nil && !asksServer(r):
		return castStep
	case mocked:
		return castMock
	}
	return castPass
}

// asksServer reports whether a role is a lookup in a table of another process.
func asksServer(r spec.Role) bool {
	return r.Step != nil && r.Step.Lookup != nil && r.Step.Lookup.Path("") == ""
}

// assemble makes a role as a node does. The caller replaces a tap or a sink, and by opt.Whole the program of a whole role.
func (p *Pipeline) assemble(name string, opt node.AssembleOptions) (node.Role, error) {
	r := p.File.Roles[name]
	opt.Funcs = p.opt.Funcs
	switch p.castOf(name) {
	case castStep, castProgram:
		if r.Batch != nil { // Virtual time stands still while a program has records, so no more would come to fill a batch.
			r.Batch = &spec.Batch{Lines: r.Batch.Lines}
			return node.Assemble(p.with(name, r), name, opt)
		}
		return node.Assemble(p.File, name, opt)
	case castMock:
		return cases.Mocked(p.with(name, r), name, p.opt.Replies[name], opt)
	case castTap:
		return node.Assemble(p.with(name, spec.Role{Tap: &spec.Tap{Stdin: true}}), name, opt)
	case castSink:
		r.Sink = &spec.Sink{Discard: true}
		return node.Assemble(p.with(name, r), name, opt)
	}
	var made node.Role
	var err error
	if r.Kind() == topology.KindMerge || r.Step != nil && r.Step.Go == "" && r.Step.Lookup == nil {
		made, err = node.Assemble(p.File, name, opt)
	} else {
		made, err = cases.Mocked(p.with(name, r), name, "{}", opt)
	}
	if made.Handler != nil {
		made.Handler = p.passOn(name)
	}
	if r.Stateful() {
		made.Shard = openPasser
	}
	return made, err
}

// passOn returns a handler that emits each record, or the first part of a merge, at one of the role's ports.
func (p *Pipeline) passOn(name string) stream.Handler {
	var ports []string
	for _, e := range p.File.Pipeline.Graph.Out(name) {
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
		upstream := r.p.File.Pipeline.Index().Upstream(nil, role)
		for _, name := range r.p.roles() {
			if !upstream[name] || r.p.castOf(name) != castPass {
				continue
			}
			remedy := "mock it in a test"
			switch role := r.p.File.Roles[name]; {
			case asksServer(role):
				remedy = "simulate a copy of the pipeline that looks up in a file"
			case role.HTTP == nil:
				remedy = "add --programs, or " + remedy
			}
			return fmt.Errorf("role %s rejects every line, since the modelled %s only passes its input on: %s", role, name, remedy)
		}
	}
	return nil
}
