package assemble

// A function writes typed values as the source of its rows does, so that a column which it leaves alone keeps its text. This file
// finds that source. A node with the pipeline file does so when it starts the first process. Any other node gets the result with
// the shipped role.

import (
	"context"
	"os/exec"
	"slices"
	"sync"
	"time"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/function"
	"weir/internal/worker/workerconfig"
)

// describeTimeout limits the time for reading the footer of a tap's first file, which may be an object in S3.
const describeTimeout = time.Minute

// ShipColumnTypes adds their function.Columns to the roles that need them, so that plan.Ship includes those.
func ShipColumnTypes(f *pipefile.File) {
	p := plan.New(f, plan.RunMode{})
	for name := range f.Roles {
		if columns := describeColumns(p, name); columns != (function.Columns{}) {
			f.ShipColumns(name, columns)
		}
	}
}

// passColumnTypes gives a function, and each of its processes, its function.Columns.
func (b *roleBuilder) passColumnTypes(cfg *workerconfig.Config) {
	if cfg.Function == nil {
		return
	}
	p, role, adapt := b.plan, b.name, cfg.BeforeStart
	columns := sync.OnceValue(func() function.Columns { return describeColumns(p, role) })
	cfg.Columns = columns
	b.result.NeedsTypedValues = func() bool { return columns().Spelling == docbuffer.AsParquet }
	cfg.BeforeStart = func(cmd *exec.Cmd) error {
		err := adapt(cmd)
		cmd.Env = slices.Concat(cmd.Env, columns().Environ())
		return err
	}
}

func describeColumns(p *plan.Plan, role string) function.Columns {
	r := p.File().Roles[role]
	if p.File().IsShipped() {
		return p.File().ShippedColumns()
	}
	if r.Function == nil || p.CallsFunctionOnSlices(role) {
		return function.Columns{}
	}
	columns := function.Columns{KeepsDigits: p.GetsUndescribedDecimals(role), DropsTypes: !p.NeedsResultTypes(role)}
	if r.Function.TakesJSON {
		return columns
	}
	if columns.KeepsDigits {
		columns.Spelling = docbuffer.AsPostgres
	}
	for _, tap := range p.FileTapsWithTypes(role) {
		hasValues, hasLongNumbers := describeFirstFile(p, tap, role)
		if columns.KeepsDigits = columns.KeepsDigits || hasLongNumbers; hasValues {
			columns.Spelling = docbuffer.AsParquet
		}
	}
	return columns
}

// describeFirstFile is coltype.DescribeValues for the columns of a tap that a function gets. If the tap's first file cannot be read
// here, its name decides.
func describeFirstFile(p *plan.Plan, tap, role string) (hasValues, hasLongNumbers bool) {
	if p.Endless() && !p.ReadsOnlyParquet(tap) && !p.File().Roles[role].TakesValues() { // The result would depend on the moment.
		return false, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), describeTimeout)
	defer cancel()
	tables, _ := describeTables(ctx, p, tap, 1) // The tap reports the error.
	if len(tables) == 0 {
		return p.ReadsOnlyParquet(tap), p.ReadsOnlyParquet(tap)
	}
	return coltype.DescribeValues(tables[0], p.PickedColumns(role))
}
