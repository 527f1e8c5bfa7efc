package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"

	"weir/internal/base/platform"
	"weir/internal/step"
	"weir/internal/step/aggregate"
	"weir/node/sink"
	"weir/node/spec"
	"weir/node/whole"
	"weir/stream"
)

// stepRecords is the default capacity of a built-in step for each core: two full batches, so that a core never waits for single lines.
// The node's memory limits how many blocks are in flight.
const stepRecords = 512

// assembleStep gives a role the handler of a built-in step or of Go code. An aggregate also gets the role that adds up its partial sums.
func assembleStep(f *spec.File, name string, made *Role, opt AssembleOptions) (err error) {
	r := f.Roles[name]
	cfg := step.Config{
		Role: name, Dir: f.Dir, Settings: *r.Step,
		Deadline: r.Deadline, RecordMax: f.Pipeline.RecordMax, OneToOne: r.Records == "line", Unnumbered: !f.Numbers(name),
		Attempts: r.Attempts, Backoff: made.Backoff, Log: opt.Log, Tombstones: tombstonePorts(f, name),
		Pruning: pruningOf(f, name, opt),
	}
	if r.Step.Go != "" {
		code, err := cmp.Or[funcFinder](opt.Funcs, Funcs(nil)).find(f, name)
		lines, overLines := code.(Lines)
		if !overLines {
			made.Handler, made.HandlerLoops, made.Deadline = code, r.Procs, r.Deadline
			return err
		}
		cfg.Func = lines
	}
	made.HandlerLoops = cmp.Or(r.Procs, platform.Workers())
	made.Capacity = cmp.Or(r.Capacity, min(stepRecords*made.HandlerLoops, capacityMax))
	if made.Handler, err = step.New(cfg); err != nil || f.Total(name) == "" {
		return err
	}
	pipeline := made.Name[:len(made.Name)-len(name)] // "" or "pipeline/"
	total, err := Assemble(f, pipeline+f.Total(name), opt)
	made.With = []Role{total}
	return err
}

// capacityMax is the most records that a role works on at once: the most credit that it gives.
const capacityMax = 4096

// addUp makes a whole role add up the partial sums of an aggregate, within this process.
func addUp(cfg *whole.Config, of *spec.Aggregate) error {
	a, err := aggregate.Compile(*of)
	if err != nil {
		return err
	}
	a.LimitRows(cmp.Or(cfg.Tap.RecordMax, stream.RecordBytesMax))
	format, _ := json.Marshal(of) // texts can be encoded
	dir := cfg.Dir
	cfg.Format, cfg.Pure = string(format), true
	cfg.Print = func(ctx context.Context, partials io.Reader, rows io.Writer) error {
		err := a.Reduce(ctx, partials, rows, dir)
		if spill, ok := errors.AsType[*fs.PathError](err); ok {
			return sink.DiskFailed(spill.Path, err) // a full disk is waited for
		}
		return err
	}
	return nil
}
