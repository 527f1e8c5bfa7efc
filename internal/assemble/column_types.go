package assemble

// This file finds the types of the Parquet columns that a function with `input: python` gets. A node with the pipeline file
// reads them from the taps' files when it starts the first process. Any other node gets them with the shipped role.

import (
	"cmp"
	"context"
	"os/exec"
	"slices"
	"sync"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/worker/function"
	"weir/node/worker"
)

// describeTimeout limits the time for reading the footers of a function's input, which may be objects in S3.
const describeTimeout = 10 * time.Minute

// ShipColumnTypes adds the types of their columns to the roles that need them, so that plan.Ship includes those.
func ShipColumnTypes(f *pipefile.File) {
	for name, r := range f.Roles {
		if !r.TakesValues() {
			continue
		}
		if p := plan.New(f, plan.RunMode{}); p.ConvertsValues(name) {
			columns, _ := describeColumns(p, name) // The runner reports the problem.
			f.ShipColumns(name, columns)
		}
	}
}

// passColumnTypes gives each process of cfg the types of its columns.
func (b *roleBuilder) passColumnTypes(cfg *worker.Config) {
	if !b.plan.ConvertsValues(b.name) {
		return
	}
	source, adapt := &columnSource{plan: b.plan, role: b.name}, cfg.BeforeStart
	cfg.KeepsDigits = func() bool {
		columns, _ := source.load() // Without the types, no process starts.
		return columns.KeepsDigits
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
	ctx, cancel := context.WithTimeout(context.Background(), describeTimeout)
	defer cancel()
	var inputs []connector.InputTable
	for _, tap := range p.FileTapsWithTypes(role) {
		tables, err := describeTables(ctx, p, tap, connector.MaxDescribedFiles)
		if err != nil {
			return function.UnknownColumns(err), err
		}
		inputs = append(inputs, tables...)
	}
	picked, single := p.PickedColumns(role)
	return argumentColumns(inputs, picked, single), nil
}

// argumentColumns returns the types of what the key body makes of a row. picked and single are from Plan.PickedColumns.
func argumentColumns(inputs []connector.InputTable, picked []function.PickedColumn, single string) function.Columns {
	types, hasLongNumbers, err := parquet.ValueTypes(inputs, func(column string) bool {
		isPicked := slices.ContainsFunc(picked, func(c function.PickedColumn) bool { return c.Column == column })
		return isPicked || picked == nil && cmp.Or(single, column) == column
	})
	switch {
	case err != nil:
		return function.UnknownColumns(err)
	case len(types) == 0:
		return function.Columns{}
	case single != "":
		return function.Columns{Type: types[single], KeepsDigits: hasLongNumbers}.Limited()
	case picked != nil:
		renamed := make(map[string]any)
		for _, c := range picked {
			renamed[c.Name] = types[c.Column]
		}
		types = renamed
	}
	return function.Columns{Type: types, KeepsDigits: hasLongNumbers}.Limited()
}
