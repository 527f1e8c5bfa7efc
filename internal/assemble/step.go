package assemble

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/plan"
	"weir/internal/step"
	"weir/node/runner"
	"weir/stream"
	"weir/topology"
)

// Lines is Go code that gets single lines. Package node exports it, and says what it must do.
type Lines func(ctx context.Context, line []byte, emit func(out []byte)) error

// Handle lets a Lines stand among handlers. It always fails: Role makes the handler that calls the function.
func (Lines) Handle(context.Context, *stream.Batch) error {
	return &stream.ConfigError{Err: errors.New("a Lines is no Handler by itself: put it into Funcs, or use stream.Each")}
}

// step gives a role the handler of a built-in step or of Go code. An aggregate also gets the role that adds up its partial sums.
func (b *builder) step() (err error) {
	cfg, made := b.plan.StepConfig(b.name), &b.made
	cfg.Log = b.Log
	if b.plan.StepTraits(b.name).Func != "" {
		code, err := findFunc(b.plan, b.name, b.Funcs)
		lines, overLines := code.(Lines)
		if !overLines { // It gets records as they come, so the defaults of a step over lines do not fit it.
			r := b.plan.File().Roles[b.name]
			made.Handler = code
			made.HandlerLoops = r.Procs
			made.Capacity = r.Capacity
			made.Deadline = r.Deadline
			return err
		}
		cfg.Func = lines
	}
	made.Handler, err = step.New(cfg)
	if r := b.plan.File().Roles[b.name]; b.plan.RunMode().Place == plan.LocalProcesses && r.Records == plan.Lines && r.AnyRecords {
		made.Adopt = b.adoptCut
	}
	total := b.plan.File().TotalOf(b.name)
	if err != nil || total == "" {
		return err
	}
	with, err := BuildRole(b.plan, strings.TrimSuffix(made.Name, b.name)+total, b.Env)
	made.With = []runner.Role{with}
	return err
}

// adoptCut makes a step that cuts as the log says. A node of weir up takes all else from its file, but an unfinished run may have begun
// with blocks.
func (b *builder) adoptCut(_ topology.Pipeline, logged topology.Role) (runner.Role, error) {
	if logged.Records != plan.Blocks {
		return b.made, nil
	}
	return BuildRole(b.plan.WithOriginalFraming(map[string]string{b.name: logged.Records}, true), b.made.Name, b.Env)
}

// CheckFuncs returns a *stream.ConfigError if a role of a plan is Go code that funcs cannot serve.
func CheckFuncs(p *plan.Plan, funcs map[string]stream.Handler) error {
	for _, role := range p.GoRoles() {
		if _, err := findFunc(p, role, funcs); err != nil {
			return fmt.Errorf("role %s: %w", role, err)
		}
	}
	return nil
}

// findFunc returns the code of a role with the key go.
func findFunc(p *plan.Plan, role string, funcs map[string]stream.Handler) (_ stream.Handler, err error) {
	name := p.StepTraits(role).Func
	switch _, overLines := funcs[name].(Lines); {
	case len(funcs) == 0:
		err = fmt.Errorf("this program has no Go function %s: run the file with a program that gives it to weir.Main", name)
	case funcs[name] == nil:
		err = fmt.Errorf("this program has no Go function %s: it has %s", name, strings.Join(slices.Sorted(maps.Keys(funcs)), ", "))
	case overLines:
		err = p.CheckLineFuncPorts(role)
	}
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	return funcs[name], nil
}
