// Package dryrun implements `weir run --dry`. It reads a sample from each tap, runs the pipeline on those samples, and
// records what passes each edge.
//
// The node never gets a real tap, so no record is acked to a tap, and no position is stored or committed. No sink is
// opened, and the node keeps its files in a temporary directory. Steps, programs and endpoints do run for real,
// except those with `idempotent: false`.
package dryrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/assemble"
	"weir/internal/base/tempdir"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/record/docbuffer"
	"weir/internal/run"
	"weir/internal/ship/largefile"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

const (
	// MaxLimit is the largest allowed Config.Limit. The report shows at most 4 KiB of each line, so this bounds the report
	// of one edge to 40 MiB.
	MaxLimit = 10_000
	// retryTimeout is how long a role may keep retrying while no record makes progress. A real run would wait forever.
	retryTimeout = 15 * time.Second
)

// Config configures a dry run.
type Config struct {
	Limit  int        // number of lines to read from each tap and to show for each edge
	Memory int64      // memory budget of the node, and size limit of each sample, in bytes
	Funcs  node.Funcs // the Go functions that the pipeline's steps may name
	Log    *slog.Logger
}

// Run performs a dry run of f. If the pipeline fails or ctx is canceled, the report covers the records up to that
// point. The report is nil if the pipeline never started.
func Run(ctx context.Context, f *pipefile.File, cfg Config) (*Report, error) {
	// Plan for a single node, whose data directory will be temporary. Here Trial means a dry run: it tells the planner that
	// the taps deliver only samples, which no later run continues.
	p := plan.New(f, plan.RunMode{Place: plan.SingleNode, Machine: assemble.ThisMachine(), DataDir: true, Memory: cfg.Memory, Trial: true})
	for _, name := range f.Pipeline.Graph.Roles() {
		if input := inputLostByReading(kinds.TapTraits(f.Roles[name].Tap)); input != "" {
			return nil, exitcode.Errorf(exitcode.Usage, "--dry: role %s cannot read %s without consuming them: try the pipeline with weir test", name, input)
		}
	}
	dir, err := tempdir.Make()
	if err != nil {
		return nil, exitcode.Errorf(exitcode.Disk, "--dry: %w", err)
	}
	defer tempdir.Remove(dir)
	if offset, err := os.Stdin.Seek(0, io.SeekCurrent); err == nil {
		defer os.Stdin.Seek(offset, io.SeekStart) // The next command of a shell script may read the same stdin.
	}
	report := newReport(p, cfg.Limit)
	nodeCfg := node.Config{ID: "run", DataDir: dir, DeadLetters: true, Memory: cfg.Memory, Log: cfg.Log, Hooks: report.hooks(ctx)}
	nodeCfg.Roles, err = buildDryRoles(p, assemble.Env{Node: nodeCfg.ID, DataDir: dir, Log: cfg.Log, Funcs: cfg.Funcs})
	if err != nil {
		return nil, err
	}
	if report.tapSamples, err = sampleTaps(largefile.SamplingContext(ctx, nodeCfg.ID), f, nodeCfg.Roles, cfg); err != nil {
		return nil, err
	}
	n, err := run.NewNode(run.Config{Pipeline: p.Pipeline(), Node: nodeCfg})
	if err != nil {
		return nil, err
	}
	return report, runToEnd(ctx, n, p.Pipeline(), report)
}

// inputLostByReading describes the input of a tap if a dry run would consume it, so that a later real run could not read
// it. Otherwise it returns "". Stdin and the output of a program are exempt, since they belong to a single command
// anyway.
func inputLostByReading(t connector.TapTraits) string {
	info, err := os.Stat(t.File)
	switch {
	case t.Listens: // The tap is a server that listens on a port.
		return "the requests of its clients"
	case t.Jobs != nil:
		return "jobs"
	case t.Unserved: // No node runs this tap. Users send its records with the command `weir put`.
		return "the lines of weir put"
	case err == nil && info.Mode()&fs.ModeNamedPipe != 0:
		return "the lines of the pipe " + t.File
	}
	return ""
}

// buildDryRoles builds all roles, replacing each sink with one that validates every line and discards it. Only the sink
// itself is built from a modified plan. All other roles use the original plan, because the real sinks determine how
// records are framed, and which files are excluded from the input.
func buildDryRoles(p *plan.Plan, env assemble.Env) (roles []node.Role, _ error) {
	for _, name := range p.Roles() {
		rolePlan := p
		if p.Kind(name) == plan.KindSink {
			rolePlan = p.WithDiscardSink(name)
		}
		role, err := assemble.BuildRole(rolePlan, name, env)
		if err != nil {
			return nil, err
		}
		// Get the checks that the real sink would apply to each line. They may rely on the records' headers, which are the same
		// as in a real run. validator is nil for a role that is no sink, or that accepts every line.
		validator, err := kinds.RejectFuncOf(p.File().Roles[name].Sink, kinds.RealHeaders)
		if err != nil {
			return nil, fmt.Errorf("role %s: %w", name, err)
		}
		role.Sink = validator.WrapStub(role.Sink) // Lines that fail the checks become dead letters.
		if p.Kind(name) == plan.KindSink && p.GetsSlices(name) {
			role.Sink = linesSink{role.Sink}
		}
		if p.Kind(name) == plan.KindSink {
			role.Sink = kinds.WithInputsOf(p.File().Roles[name].Sink, role.Sink)
		}
		if role.NonIdempotent {
			role.Handler, role.Rate = discardHandler{docbuffer.IsTakenBy(role.Handler)}, datapath.Rate{}
		}
		roles = append(roles, role)
	}
	return roles, nil
}

// linesSink gives the rows of slices to a sink as lines, which its checks expect.
type linesSink struct{ stream.Sink }

func (s linesSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	records, err := assemble.RecordsAsLines(records)
	if err != nil {
		return err
	}
	return s.Sink.Write(ctx, records, seen)
}

// discardHandler replaces a role that a dry run must not call. It emits nothing, because any output would be a guess.
type discardHandler struct{ takesBuffers bool }

// TakesBuffers implements docbuffer.Consumer.
func (h discardHandler) TakesBuffers() bool { return h.takesBuffers }

func (discardHandler) Handle(context.Context, *stream.Batch) error { return nil }

// ConsumesFileRefs implements fileref.Consumer.
func (discardHandler) ConsumesFileRefs() bool { return true }

// sampleTaps reads a sample from all taps concurrently, and replaces each tap in roles with its sample.
func sampleTaps(ctx context.Context, f *pipefile.File, roles []node.Role, cfg Config) (samples []*tapSample, _ error) {
	g, ctx := errgroup.WithContext(ctx)
	for i, role := range roles {
		r := f.Roles[role.Name]
		if r.Tap == nil {
			continue
		}
		s := &tapSample{role: role.Name, tap: role.Tap, traits: kinds.TapTraits(r.Tap), emitsBlocks: r.Records == "block"}
		samples = append(samples, s)
		roles[i].Tap = s
		// BuildForFraming would bring back the real tap, so remove it.
		roles[i].BuildForFraming = nil
		g.Go(func() error { // stopped by ctx
			err := s.readSample(ctx, cfg)
			if err != nil && ctx.Err() == nil {
				err = fmt.Errorf("role %s: %w", role.Name, err)
			}
			return err
		})
	}
	return samples, g.Wait()
}

// runToEnd runs the node until its pipeline ends. On an interrupt, or after retryTimeout without progress, it kills
// the node, because the records of a dry run are not worth draining.
func runToEnd(ctx context.Context, n *node.Node, p topology.Pipeline, report *Report) error {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	progressAt := time.Now()
	onStatus := func(st api.Status) error {
		retrying := len(st.Pipelines) > 0 && st.Pipelines[0].Retrying
		if report.progressed.Swap(false) || !retrying {
			progressAt = time.Now()
		} else if time.Since(progressAt) > retryTimeout {
			abort(exitcode.Wrap(exitcode.Unreachable, errors.New(st.Pipelines[0].Reason)))
		}
		return nil
	}
	// Hasty makes an interrupt abort the run instead of draining it. Look is called with each status that the run polls.
	err := run.Run(ctx, run.Config{Pipeline: p, Hasty: true, Look: onStatus}, run.InProcess{Node: n})
	return cmp.Or(context.Cause(ctx), err)
}
