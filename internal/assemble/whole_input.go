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
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/text"
	"weir/internal/plan"
	"weir/internal/state/shardhost"
	"weir/internal/state/store"
	"weir/internal/step"
	"weir/internal/whole"
	"weir/internal/worker"
	"weir/stream"
)

// buildWholeInputRole builds a role that stores its entire input before it computes a result. That is either a program
// in `mode: whole`, or the total of an aggregate. An aggregate runs as two roles: the first computes partial sums, and
// the second, the total, adds them up.
//
// The role consists of a sink that collects the input in spool files, and a tap that emits the result. If the plan stores
// the input in shards, the role also gets a function that opens such a pair for a shard. It still needs the pair with
// spool files, because the running pipeline may have been started without shards.
func (b *roleBuilder) buildWholeInputRole() error {
	if b.plan.Storage(b.name) == plan.StorageShards {
		b.result.Shard = b.openWholeShard
	}
	// The function may be called again later, if the Raft log requires another framing than the plan.
	return b.openWithFraming(func(framing string) (stream.Tap, stream.Sink, error) {
		cfg, err := b.wholeConfig(b.name, framing)
		if err != nil {
			return nil, nil, err
		}
		return whole.New(cfg)
	})
}

// openWholeShard opens a whole-input role on the state store of one of its shards.
func (b *roleBuilder) openWholeShard(stateStore store.Store, shard shardhost.Shard) (stream.SpoolTap, stream.Sink, error) {
	// Records is a framing. The shard's comes from the Raft log, and takes precedence over the file's.
	cfg, err := b.wholeConfig(fmt.Sprint(b.name, "@", shard.Index), cmp.Or(shard.Records, b.plan.File().Roles[b.name].Records))
	if err != nil {
		return nil, nil, err
	}
	// whole.Over is like whole.New, but keeps the input in stateStore. shard.Kept reports whether that store is durable.
	return whole.Over(cfg, stateStore, shard.Kept)
}

// wholeConfig returns the configuration of a whole-input role. Its files are in dir, which is relative to the
// pipeline's part of the data directory. framing is plan.Lines or plan.Blocks.
func (b *roleBuilder) wholeConfig(dir, framing string) (whole.Config, error) {
	f := b.plan.File()
	r := f.Roles[b.name]
	zone, err := time.LoadLocation(r.Zone)
	if err != nil {
		return whole.Config{}, &stream.ConfigError{Err: err}
	}
	latePolicy := b.plan.LateInputPolicy(b.name)
	cfg := whole.Config{
		Node: string(b.Node), Every: r.Every, Zone: zone, Attempts: r.Attempts, Backoff: stream.Backoff(r.Backoff).OrDefault(), Log: b.Log,
		Tap: text.Config{Block: framing == plan.Blocks, RecordMax: f.Pipeline.RecordMax, Log: b.Log},
		// More input may arrive after a result. The next result then either covers only the new input, or replaces the previous
		// result in the table of a sink with `upsert` (Replaces). For the latter, the role may retain all earlier input, and
		// include it in each result (Accumulates).
		Replaces: latePolicy != plan.RerunSeparateResult, Accumulates: latePolicy == plan.RerunCumulativeResult,
	}
	if b.plan.Kind(b.name) == plan.KindWhole { // The totals of an aggregate do not depend on the order of their lines.
		for downstream := range b.plan.ReachableVia(b.name, plan.IsResultEdge) {
			cfg.RejectsReplays = cfg.RejectsReplays || b.plan.Traits(downstream).Sink.Upserts
		}
	}
	// Exact lets the sinks write the program's output byte for byte, without adding a final newline. Beside means that other
	// output goes to the same sinks, so a text result must end with a newline after all.
	cfg.Exact, cfg.Beside = b.plan.ByteExactOutput(b.name)
	if b.DataDir != "" {
		cfg.Dir = filepath.Join(b.DataDir, "whole", f.Pipeline.Name, dir)
	}
	switch {
	case b.plan.Kind(b.name) == plan.KindTotal:
		err = b.configureTotal(&cfg, r.Step)
	case b.WholeRun != nil: // The caller has supplied a function in place of the program.
		cfg.Run = b.WholeRun
	default:
		// worker.Reads returns a function that runs the program once, with the entire input on stdin.
		cfg.Run, err = worker.Reads(b.programConfig())
	}
	if err != nil {
		return whole.Config{}, err
	}
	if b.Whole != nil { // b.Whole is a hook with which the simulator modifies the configuration.
		b.Whole.Adapt(&cfg)
	}
	return cfg, nil
}

// WholeProgramRunner returns a function that runs the program of a whole-input role once.
func WholeProgramRunner(p *plan.Plan, name string, env Env) (whole.Run, error) {
	if err := p.CheckResources(name); err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	b := &roleBuilder{Env: env, plan: p, name: name}
	if err := b.openProject(); err != nil {
		return nil, err
	}
	return worker.Reads(b.programConfig())
}

// configureTotal makes a whole-input role add up the partial sums of an aggregate in this process, instead of running a
// program.
func (b *roleBuilder) configureTotal(cfg *whole.Config, settings *step.Settings) error {
	total, err := step.NewTotal(settings, cfg.Tap.RecordMax)
	if err != nil {
		return err
	}
	if cfg.Dir != "" && b.plan.MaySplitWindows(b.name) {
		total.AddUp = b.warnOnSplitWindows(total)
	}
	dir := cfg.Dir
	// Format identifies the encoding of the partial sums. Pure declares that adding them up has no side effects.
	cfg.Format, cfg.Pure = total.Format, true
	cfg.Reads = total.Reads // reports whether stored partial sums of another format can be read too
	// Print is a function that runs in place of a program. Its reader and writer stand for stdin and stdout.
	cfg.Print = func(ctx context.Context, partials io.Reader, rows io.Writer) error {
		err := total.AddUp(ctx, partials, rows, dir)
		if spillErr, ok := errors.AsType[*fs.PathError](err); ok {
			return diskio.ClassifyDiskError(spillErr.Path, err) // This makes the role wait if the disk is full.
		}
		return err
	}
	return nil
}

// warnOnSplitWindows returns a replacement for total.AddUp that warns if an earlier run has already emitted a row for a time
// window. The window's lines are then split between two rows. To detect that, it records the emitted windows in a file
// next to the role's directory.
func (b *roleBuilder) warnOnSplitWindows(total step.Total) func(context.Context, io.Reader, io.Writer, string) error {
	log := b.connectorEnv().Log.With("role", b.plan.File().DeclaredName(b.name))
	return func(ctx context.Context, partials io.Reader, rows io.Writer, dir string) error {
		path := dir + ".windows"
		stored, _ := os.ReadFile(path) // If the file is missing, no window has been emitted.
		emitted := step.ParseEmittedWindows(stored)
		if err := total.AddUpWindows(ctx, partials, rows, dir, emitted); err != nil {
			return err
		}
		if n := emitted.NumRepeated(); n > 0 {
			log.Warn("new lines continue windows that an earlier run has emitted: each gets another row, of the new lines only",
				"windows", n, "remedy", "for a file that grows, set follow: true, until: end, and run once with --from-start")
		}
		suffix, fits := emitted.Suffix(stored)
		if !fits || len(stored) == 0 {
			return atomicfile.Write(path, emitted.Bytes())
		}
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			return err
		}
		return atomicfile.WriteAndClose(f, suffix, true)
	}
}
