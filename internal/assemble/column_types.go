package assemble

// This file finds the types of the Parquet columns that a function gets. A node with the pipeline file reads them from the
// taps' files when it starts the first process. Any other node gets them with the shipped role.

import (
	"cmp"
	"context"
	"os/exec"
	"slices"
	"sync"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/worker/function"
	"weir/internal/worker/workerconfig"
)

// describeTimeout limits the time for reading the footers of a function's input, which may be objects in S3.
const describeTimeout = 10 * time.Minute

// ShipColumnTypes adds the types of their columns to the roles that need them, so that plan.Ship includes those.
func ShipColumnTypes(f *pipefile.File) {
	p := plan.New(f, plan.RunMode{})
	for name := range f.Roles {
		if columns, _ := describeColumns(p, name); !columns.IsEmpty() { // The runner reports the problem.
			f.ShipColumns(name, columns)
		}
	}
}

// passColumnTypes gives each process of cfg the types of its columns.
func (b *roleBuilder) passColumnTypes(cfg *workerconfig.Config) {
	if cfg.Function == nil {
		return
	}
	source, adapt := &columnSource{plan: b.plan, role: b.name}, cfg.BeforeStart
	cfg.KeepsDigits = func() bool {
		columns, _ := source.load() // Without the types, no process starts.
		return columns.KeepsDigits && !columns.OnlyNumbers
	}
	cfg.BeforeStart = func(cmd *exec.Cmd) error {
		columns, err := source.load()
		if err != nil && b.plan.Endless() { // The first file may be yet to come.
			return err
		}
		err = adapt(cmd)
		cmd.Env = slices.Concat(cmd.Env, columns.Environ())
		return err
	}
}

// A columnSource keeps the types of a function's columns once it has found them.
type columnSource struct {
	plan *plan.Plan
	role string

	mu      sync.Mutex // held while the files are read, so that all processes get the same types
	columns *function.Columns
}

func (s *columnSource) load() (function.Columns, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.columns == nil {
		columns, err := describeColumns(s.plan, s.role)
		if err != nil {
			return columns, err
		}
		s.columns = &columns
	}
	return *s.columns, nil
}

// describeColumns returns the types of a function's argument. If the input cannot be read, it returns that error too.
func describeColumns(p *plan.Plan, role string) (function.Columns, error) {
	if p.File().IsShipped() {
		return p.File().ShippedColumns(), nil
	}
	if p.File().Roles[role].Function == nil || p.CallsFunctionOnSlices(role) {
		return function.Columns{}, nil
	}
	inputs, err := describeInputs(p, role, connector.MaxDescribedFiles)
	if err != nil {
		return function.UnknownColumns(err), err
	}
	columns := argumentColumns(p, role, inputs)
	return columns.Limited(), nil
}

// describeInputs returns one table for each distinct schema among the first files of the taps before a function.
func describeInputs(p *plan.Plan, role string, maxFiles int) (inputs []connector.InputTable, _ error) {
	if !p.NeedsColumnTypes(role) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), describeTimeout)
	defer cancel()
	seen := make(map[string]bool)
	for _, tap := range p.FileTapsWithTypes(role) {
		if !p.File().Roles[role].TakesValues() && !p.ReadsOnlyParquet(tap) && !startsWithParquet(ctx, p, tap) {
			continue
		}
		tables, err := describeTables(ctx, p, tap, maxFiles)
		if err != nil {
			return nil, err
		}
		for _, table := range tables {
			if !seen[string(table.Schema)] {
				seen[string(table.Schema)], inputs = true, append(inputs, table)
			}
		}
	}
	return inputs, nil
}

// startsWithParquet reports whether the first file of a tap is Parquet. With unbounded input, that would depend on the moment.
func startsWithParquet(ctx context.Context, p *plan.Plan, tap string) bool {
	if p.Endless() {
		return false
	}
	tables, _ := describeTables(ctx, p, tap, 1) // The tap reports the error.
	return len(tables) > 0
}

// argumentColumns returns the types of what the key body of a function makes of a row.
func argumentColumns(p *plan.Plan, role string, inputs []connector.InputTable) function.Columns {
	picked, single := p.PickedColumns(role)
	takesValues := p.File().Roles[role].TakesValues()
	types, hasLongNumbers, err := coltype.ValueTypes(inputs, func(column string, hasFloats bool) bool {
		isPicked := slices.ContainsFunc(picked, func(c function.PickedColumn) bool { return c.Column == column })
		return (takesValues || hasFloats) && (isPicked || picked == nil && cmp.Or(single, column) == column)
	})
	columns := function.Columns{OnlyNumbers: !takesValues || len(types) == 0, KeepsDigits: hasLongNumbers || p.GetsUndescribedDecimals(role)}
	switch {
	case err != nil:
		return function.UnknownColumns(err)
	case len(types) == 0:
	case single != "":
		columns.Type = types[single]
	case picked != nil:
		renamed := make(map[string]any)
		for _, c := range picked {
			renamed[c.Name] = types[c.Column]
		}
		columns.Type = renamed
	default:
		columns.Type = types
	}
	return columns.Limited()
}
