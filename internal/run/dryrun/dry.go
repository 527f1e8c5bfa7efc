// Package dryrun is `weir run --dry`. It reads a sample of each tap, runs the pipeline on the samples, and notes what passes each edge.
//
// No node gets a real tap, so no record is acked to one, and no position is stored or committed. No sink is opened. The node keeps its
// files in a temporary directory. Steps, programs and endpoints are real.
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
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/assemble"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

const (
	// MaxLimit is the highest Config.Limit. With lineBytesMax, the report of an edge has at most 40 MiB.
	MaxLimit = 10_000
	// retryWait is how long a role may retry while no record moves. A real run would wait for ever.
	retryWait = 15 * time.Second
)

// Config says how a dry run goes.
type Config struct {
	Limit  int   // lines that are read of each tap, and shown of each edge
	Memory int64 // bytes of the node, and of each sample
	Funcs  node.Funcs
	Log    *slog.Logger
}

// Run makes a dry run of a file. If the pipeline fails or ctx ends it, the report has what had passed until then.
// There is no report if the pipeline has not started.
func Run(ctx context.Context, f *pipefile.File, cfg Config) (*Report, error) {
	p := plan.New(f, plan.RunMode{Place: plan.SingleNode, Machine: assemble.ThisMachine(), DataDir: true, Memory: cfg.Memory, Trial: true})
	for _, name := range f.Pipeline.Graph.Roles() {
		if what := consumed(kinds.TapTraits(f.Roles[name].Tap)); what != "" {
			return nil, exitcode.Errorf(exitcode.Usage, "--dry: role %s cannot read %s without consuming them: try the pipeline with weir test", name, what)
		}
	}
	dir, err := os.MkdirTemp("", "weir-dry-")
	if err != nil {
		return nil, exitcode.Errorf(exitcode.Disk, "--dry: %w", err)
	}
	defer os.RemoveAll(dir)
	if at, err := os.Stdin.Seek(0, io.SeekCurrent); err == nil {
		defer os.Stdin.Seek(at, io.SeekStart) // The next command of a script may read the same file.
	}
	report := newReport(p, cfg.Limit)
	own := node.Config{ID: "run", DataDir: dir, DeadLetters: true, Memory: cfg.Memory, Log: cfg.Log, Hooks: report.hooks()}
	own.Roles, err = harmlessRoles(p, assemble.Env{Node: own.ID, DataDir: dir, Log: cfg.Log, Funcs: cfg.Funcs})
	if err != nil {
		return nil, err
	}
	if report.samples, err = replaceTaps(ctx, f, own.Roles, cfg); err != nil {
		return nil, err
	}
	n, err := run.NewNode(run.Config{Pipeline: p.Pipeline(), Node: own})
	if err != nil {
		return nil, err
	}
	return report, finish(ctx, n, p.Pipeline(), report)
}

// consumed names the input of a tap if a real run could not get it after a dry one. Stdin and a program's output belong to one command anyway.
func consumed(t connector.TapTraits) string {
	info, err := os.Stat(t.File)
	switch {
	case t.Listens:
		return "the requests of its clients"
	case t.Jobs != nil:
		return "jobs"
	case t.Unserved:
		return "the lines of weir put"
	case err == nil && info.Mode()&fs.ModeNamedPipe != 0:
		return "the lines of the pipe " + t.File
	}
	return ""
}

// harmlessRoles makes all roles, with sinks that check each line and discard it. The other roles see the real sinks, since those decide
// how records are cut, and which files are no input.
func harmlessRoles(p *plan.Plan, env assemble.Env) (roles []node.Role, _ error) {
	for _, name := range p.Roles() {
		from := p
		if p.Kind(name) == plan.KindSink {
			from = p.WithDiscardSink(name)
		}
		role, err := assemble.BuildRole(from, name, env)
		if err != nil {
			return nil, err
		}
		refusals, err := kinds.RejectFuncOf(p.File().Roles[name].Sink, kinds.RealHeaders)
		if err != nil {
			return nil, fmt.Errorf("role %s: %w", name, err)
		}
		role.Sink = refusals.WrapStub(role.Sink)
		roles = append(roles, role)
	}
	return roles, nil
}

// replaceTaps reads all taps at the same time, and puts their samples in their place.
func replaceTaps(ctx context.Context, f *pipefile.File, roles []node.Role, cfg Config) (samples []*sample, _ error) {
	g, ctx := errgroup.WithContext(ctx)
	for i, role := range roles {
		r := f.Roles[role.Name]
		if r.Tap == nil {
			continue
		}
		s := &sample{role: role.Name, tap: role.Tap, traits: kinds.TapTraits(r.Tap), blocks: r.Records == "block"}
		samples = append(samples, s)
		roles[i].Tap = s
		roles[i].Cut = nil
		g.Go(func() error { // ended by ctx
			err := s.fill(ctx, cfg)
			if err != nil && ctx.Err() == nil {
				err = fmt.Errorf("role %s: %w", role.Name, err)
			}
			return err
		})
	}
	return samples, g.Wait()
}

// finish runs the node until its pipeline has ended. Otherwise it kills the node, since nothing in flight is worth a drain.
func finish(ctx context.Context, n *node.Node, p topology.Pipeline, report *Report) error {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	moved := time.Now()
	look := func(st api.Status) error {
		retries := len(st.Pipelines) > 0 && strings.Contains(st.Pipelines[0].Reason, " tries again: ")
		if report.moved.Swap(false) || !retries {
			moved = time.Now()
		} else if time.Since(moved) > retryWait {
			giveUp(exitcode.Wrap(exitcode.Unreachable, errors.New(st.Pipelines[0].Reason)))
		}
		return nil
	}
	err := run.Run(ctx, run.Config{Pipeline: p, Hasty: true, Look: look}, run.InProcess{Node: n})
	return cmp.Or(context.Cause(ctx), err)
}
