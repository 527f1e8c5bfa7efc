package assemble

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/plan"
	"weir/internal/record/fieldprune"
	"weir/internal/roleconfig"
	"weir/internal/step"
	"weir/stream"
	"weir/topology"
)

// Lines is the type of a user's Go function that processes one line at a time. It is unrelated to the framing
// plan.Lines. Package node exports it, and documents its contract.
type Lines func(ctx context.Context, line []byte, emit func(out []byte)) error

// Handle makes Lines a stream.Handler, so that a user can register it in the same map as other Go functions. It is not
// meant to be called, and always fails: buildStep creates the real handler, which calls the function for each line.
func (Lines) Handle(context.Context, *stream.Batch) error {
	return &stream.ConfigError{Err: errors.New("a Lines is not a Handler by itself: put it into Funcs, or use stream.Each")}
}

// buildStep creates the handler of a stateless built-in step or of a Go function. An aggregate runs as two roles: this
// one computes partial sums, and a generated second role, its total, adds them up. buildStep builds both.
func (b *roleBuilder) buildStep() (err error) {
	if b.plan.ConvertsSlices(b.name) {
		b.buildConverter()
		return nil
	}
	if err := b.configureInsertedStep(); err != nil {
		return err
	}
	cfg, result := b.plan.StepConfig(b.name), &b.result
	cfg.Log, cfg.Pruning.WholeRows = b.Log, b.wholeRows()
	if b.plan.Traits(b.name).Step.Func != "" {
		handler, err := findFunc(b.plan, b.name, b.Funcs)
		lines, isPerLine := handler.(Lines)
		// A function that is no Lines is a complete stream.Handler, and runs without a step around it. It gets the settings as
		// the file has them, and not the defaults of a step. The key "procs" sets the number of its concurrent calls.
		if !isPerLine {
			r := b.plan.File().Roles[b.name]
			result.Handler = handler
			result.HandlerLoops = r.Procs
			result.Capacity = r.Capacity
			result.Deadline = r.Deadline
			return err
		}
		cfg.Func = lines
	}
	result.Handler, err = step.New(cfg)
	// Under "weir up" (LocalProcesses), the Raft log may override the framing of a step. That applies if the plan has chosen
	// lines (Records), but blocks would work too (AnyRecords). Adopt is the callback through which the node passes the log's
	// settings for the role. The node then runs the role that Adopt returns.
	if r := b.plan.File().Roles[b.name]; b.plan.RunMode().Place == plan.LocalProcesses && r.Records == plan.Lines && r.AnyRecords {
		result.Adopt = b.adoptFraming
	}
	total := b.plan.File().TotalOf(b.name)
	if err != nil || total == "" {
		return err
	}
	// result.Name may have the form "pipeline/role". The second role gets the same prefix.
	totalRole, err := BuildRole(b.plan, strings.TrimSuffix(result.Name, b.name)+total, b.Env)
	result.With = []roleconfig.Role{totalRole} // With lists further roles that every node of this role serves.
	return err
}

// adoptFraming returns the step with the framing (lines or blocks) that the Raft log specifies. A node of weir up takes
// all other settings from its file, but an unfinished run may have started with blocks and must continue with them.
func (b *roleBuilder) adoptFraming(_ topology.Pipeline, logged topology.Role) (roleconfig.Role, error) {
	if logged.Records != plan.Blocks {
		return b.result, nil
	}
	// The argument true says that records of the unfinished run may be in flight, so their framing must not change.
	return BuildRole(b.plan.WithOriginalFraming(map[string]string{b.name: logged.Records}, true), b.result.Name, b.Env)
}

// CheckFuncs returns a *stream.ConfigError if a role that names a Go function, with the key `go` in the pipeline file,
// has no suitable implementation in funcs.
func CheckFuncs(p *plan.Plan, funcs map[string]stream.Handler) error {
	for _, role := range p.GoRoles() {
		if _, err := findFunc(p, role, funcs); err != nil {
			return fmt.Errorf("role %s: %w", role, err)
		}
	}
	return nil
}

// findFunc returns the Go function that a role names with its `go` key.
func findFunc(p *plan.Plan, role string, funcs map[string]stream.Handler) (_ stream.Handler, err error) {
	name := p.Traits(role).Step.Func
	switch _, isPerLine := funcs[name].(Lines); {
	case len(funcs) == 0:
		err = fmt.Errorf("this program has no Go function %s: run the file with a program that gives it to weir.Main", name)
	case funcs[name] == nil:
		err = fmt.Errorf("this program has no Go function %s: it has %s", name, strings.Join(slices.Sorted(maps.Keys(funcs)), ", "))
	case isPerLine:
		err = p.CheckLineFuncPorts(role)
	}
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	return funcs[name], nil
}

// wholeRows returns step.Pruning.WholeRows. The reader opens its tap when it is first used.
func (b *roleBuilder) wholeRows() *step.WholeRows {
	name := b.plan.TapWithStoredColumns()
	if name == "" {
		return nil
	}
	var read fieldprune.RowReader
	return &step.WholeRows{Read: func(row fieldprune.PrunedRow) ([]byte, error) {
		if read == nil {
			tap, err := openForInspection(b.plan, name)
			if err != nil {
				return nil, err
			}
			read = tap.(interface{ WholeRows() fieldprune.RowReader }).WholeRows()
		}
		return read(row)
	}}
}
