package assemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/plan"
	"weir/internal/state/shardhost"
	"weir/internal/state/store"
	"weir/internal/step"
	"weir/node/sink"
	"weir/node/tap"
	"weir/node/whole"
	"weir/node/worker"
	"weir/stream"
)

// whole gives a role that needs all its input its spool files. One with shards has these too, since it may have begun without shards.
func (b *builder) whole() error {
	if b.plan.Storage(b.name) == plan.StorageShards {
		b.made.Shard = b.openWholeShard
	}
	return b.cuts(func(records string) (stream.Tap, stream.Sink, error) {
		cfg, err := b.wholeConfig(b.name, records)
		if err != nil {
			return nil, nil, err
		}
		return whole.New(cfg)
	})
}

// openWholeShard runs a whole role over the store of one of its shards.
func (b *builder) openWholeShard(st store.Store, shard shardhost.Shard) (stream.SpoolTap, stream.Sink, error) {
	cfg, err := b.wholeConfig(fmt.Sprint(b.name, "@", shard.Index), cmp.Or(shard.Records, b.plan.File().Roles[b.name].Records))
	if err != nil {
		return nil, nil, err
	}
	return whole.Over(cfg, st, shard.Kept)
}

// wholeConfig describes a whole role. Its files are in dir, below the pipeline's part of the data directory.
func (b *builder) wholeConfig(dir, records string) (whole.Config, error) {
	f := b.plan.File()
	r := f.Roles[b.name]
	zone, err := time.LoadLocation(r.Zone)
	if err != nil {
		return whole.Config{}, &stream.ConfigError{Err: err}
	}
	late := b.plan.LateInputPolicy(b.name)
	cfg := whole.Config{
		Node: string(b.Node), Every: r.Every, Zone: zone, Attempts: r.Attempts, Backoff: stream.Backoff(r.Backoff).OrDefault(), Log: b.Log,
		Tap:      tap.Config{Block: records == plan.Blocks, RecordMax: f.Pipeline.RecordMax, Log: b.Log},
		Replaces: late != plan.RerunSeparateResult, Accumulates: late == plan.RerunCumulativeResult,
	}
	cfg.Exact, cfg.Beside = b.plan.ByteExactOutput(b.name)
	if b.DataDir != "" {
		cfg.Dir = filepath.Join(b.DataDir, "whole", f.Pipeline.Name, dir)
	}
	switch {
	case b.plan.Kind(b.name) == plan.KindTotal:
		err = b.addUp(&cfg, r.Step)
	case b.WholeRun != nil:
		cfg.Run = b.WholeRun
	default:
		cfg.Run, err = worker.Reads(b.program())
	}
	if err != nil {
		return whole.Config{}, err
	}
	if b.Whole != nil {
		b.Whole.Adapt(&cfg)
	}
	return cfg, nil
}

// WholeProgramRunner returns what runs the program of a whole role once.
func WholeProgramRunner(p *plan.Plan, name string, env Env) (whole.Run, error) {
	return worker.Reads((&builder{Env: env, plan: p, name: name}).program())
}

// addUp makes a whole role add up the partial sums of a step, within this process.
func (b *builder) addUp(cfg *whole.Config, of *step.Settings) error {
	total, err := step.NewTotal(of, cfg.Tap.RecordMax)
	if err != nil {
		return err
	}
	if cfg.Dir != "" && b.plan.MaySplitWindows(b.name) {
		total.AddUp = b.watchingWindows(total)
	}
	dir := cfg.Dir
	cfg.Format, cfg.Pure = total.Format, true
	cfg.Reads = total.Reads
	cfg.Print = func(ctx context.Context, partials io.Reader, rows io.Writer) error {
		err := total.AddUp(ctx, partials, rows, dir)
		if spill, ok := errors.AsType[*fs.PathError](err); ok {
			return sink.DiskFailed(spill.Path, err) // A full disk is waited for.
		}
		return err
	}
	return nil
}

// watchingWindows returns an AddUp that warns of windows which an earlier result had too. It keeps them beside the role's directory.
func (b *builder) watchingWindows(total step.Total) func(context.Context, io.Reader, io.Writer, string) error {
	log := b.where().Log.With("role", b.plan.File().DeclaredName(b.name))
	return func(ctx context.Context, partials io.Reader, rows io.Writer, dir string) error {
		path := dir + ".windows"
		stored, _ := os.ReadFile(path) // Without it, no window is known.
		emitted := step.ParseEmittedWindows(stored)
		if err := total.AddUpWindows(ctx, partials, rows, dir, emitted); err != nil {
			return err
		}
		if n := emitted.NumRepeated(); n > 0 {
			log.Warn("new lines continue windows that an earlier run has emitted: each gets another row, of the new lines only",
				"windows", n, "remedy", "for a file that grows, set follow: true, until: end, and run once with --from-start")
		}
		return atomicfile.Write(path, emitted.Bytes())
	}
}
