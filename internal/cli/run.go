package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/platform"
	"weir/internal/run/local"
	"weir/internal/run/supervisor"
	"weir/node"
	"weir/node/admin"
	"weir/node/api"
)

// runNode is the name of the one node of `run`. No node of `up` has it, since their names end in a number.
const runNode = "run"

func newRun(funcs node.Funcs) *cobra.Command {
	cfg := runConfig{Funcs: funcs, Memory: memoryDefault, LogLevel: slog.LevelWarn}
	cmd := &cobra.Command{
		Use:   "run FILE",
		Short: "Run a whole pipeline in this process",
		Long: `run runs all roles of a pipeline in one process, on all cores, until the input has ended and every record is
acknowledged. The first Ctrl-C stops the taps and finishes the records in flight. A second one stops at once.

A record that a role cannot process stops the run. With --data-dir the record becomes a dead letter instead, and the
run continues. The next run with that directory resumes where this one ended, even after a failure or kill -9: it
reads only new files, replaced files and appended lines.

A summary goes to stderr. A pipeline with sink: stdout prints one only if there are dead letters. FILE may be a
pipe; its paths are then relative to the current directory.

A pipeline with tap: jobs runs until Ctrl-C. With --submit it runs one job, prints the result and exits.

With --dry, run prints the first records on each edge. It opens no sink and stores nothing, but programs and endpoints
have their side effects. If a record fails it exits 65, or 0 with --data-dir, although it never opens that directory.

With --join, only taps, sinks and Go roles run here. All other roles run on the nodes of a cluster that were started
with --allow-exec, and their programs and files are sent there. Such a run keeps no --data-dir.`,
		Example:           "  weir run examples/gosrc/weir.yaml --set src=$(go env GOROOT)/src",
		Args:              oneFile,
		ValidArgsFunction: completeFile,
	}
	var machines joinConfig
	var dry dryFlags
	cfg.addFlags(cmd)
	dry.add(cmd)
	machines.addJoin(cmd.Flags())
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		cfg.File = args[0]
		if err := dry.check(cmd); err != nil {
			return err
		}
		return cfg.watchdog.guard(cmd.Context(), cmd.ErrOrStderr(), func(ctx context.Context) error {
			if machines.elsewhere() != "" {
				return runElsewhere(ctx, cfg, machines, cmd.OutOrStdout(), cmd.ErrOrStderr())
			}
			if _, err := givenSecret(machines.SecretFD); err != nil { // no program shall find it
				return err
			}
			if dry.on {
				return dry.run(ctx, cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
			}
			return runFile(ctx, cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
		})
	})
	return cmd
}

// isRegular reports whether w is a regular file.
func isRegular(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	fi, err := f.Stat()
	return err == nil && fi.Mode().IsRegular()
}

// runFile runs the pipeline of a file to its end.
func runFile(ctx context.Context, cfg runConfig, stdout, stderr io.Writer) error {
	began := time.Now()
	f, err := loadOnce(cfg.File, cfg.Set, stderr)
	if err != nil {
		return err
	}
	f.OnOneNode(platform.CPUs())
	return withRun(cfg, f, []supervisor.Node{{ID: runNode}}, stdout, stderr, func(r *localRun) error {
		r.begin(began)
		r.finished = r.replay == nil // no second look is needed for the figures, which come from a last one
		ctx, stop := drainOnSignal(ctx, false, r.abandon)
		defer stop()
		n, err := r.node(ctx)
		if err != nil {
			return r.conclude(supervisor.Outcome{Err: err, Ended: time.Now(), Started: 1})
		}
		return r.conclude(r.runNode(ctx, n))
	})
}

// begin starts the clock of `run`, and keeps progress and summary out of the way of records.
func (r *localRun) begin(at time.Time) {
	prints, typed := r.usesStdio()
	r.cfg.quiet, r.con.Live = prints, r.con.Live && !typed && (!prints || isRegular(r.stdout))
	r.meter.began = at
}

// sayInterrupted tells the user what an interrupt does.
func (r *localRun) sayInterrupted() {
	if r.cfg.watchdog.fired() {
		return
	}
	r.con.Line("weir: interrupted: finishing what is in flight; interrupt again to stop at once")
}

// node makes the one node of `run`, with all roles.
func (r *localRun) node(ctx context.Context) (*node.Node, error) {
	book := admin.NewLogbook(logHandler(r.con, r.cfg.LogLevel))
	cfg := local.Config(r.spec.Pipeline, node.Config{
		ID: runNode, Secret: r.secret, FixedSecret: true, Memory: int64(r.cfg.Memory),
		HTTP: r.cfg.HTTP, Socket: r.socket, Log: slog.New(book), Logbook: book,
	})
	if r.cfg.DataDir != "" {
		cfg.DataDir, cfg.DeadLetters = filepath.Join(r.cfg.DataDir, runNode), true
		cfg.Broken = func(err error) {
			r.abandon()
			exitBroken(r.con, err)
		}
	}
	if err := r.revise(func() error { return r.applyByNode(ctx, cfg) }); err != nil {
		return nil, err
	}
	return (&here{file: r.spec, funcs: r.cfg.Funcs}).node(cfg, 1)
}

// abandon tidies up before the process ends at once. Any goroutine may call it.
func (r *localRun) abandon() {
	_ = os.Remove(r.socket) // it may not be there yet
	r.con.Show("")
}

// runNode runs the node until the run has ended, or ctx is done and the node has drained.
func (r *localRun) runNode(ctx context.Context, n *node.Node) supervisor.Outcome {
	if !r.spec.Endless() {
		platform.AddSpareProcs()
	}
	defer r.con.Show("")
	var wg sync.WaitGroup
	defer wg.Wait()
	asks, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, r.sayInterrupted)()
	var served []supervisor.Node // the one node, once for each role
	for role := range r.spec.Roles {
		served = append(served, supervisor.Node{ID: runNode, Role: role})
	}
	var refused refusal
	var job chan error // nil until the job of --submit is on its way
	ended, err := runUntil(ctx, n, r.lookEvery(), func(st api.Status) (done bool, err error) {
		p := pipelineOf(st, r.spec.Pipeline.Name)
		r.meter.heldMax = max(r.meter.heldMax, heldBytes(st))
		if p.State == "finished" || p.State == "failed" || time.Since(r.meter.at) >= pollEvery { // as often as up looks
			if done, err = r.look(supervisor.Snapshot{Status: st}); done || err != nil {
				return done, err
			}
		}
		if r.cfg.Submit != "" && job == nil && p.State == "running" && st.Quorum {
			job = make(chan error, 1)
			wg.Go(func() { job <- r.runJob(asks) }) // ended by asks
		}
		select {
		case err := <-job:
			return true, err
		default:
			return false, refused.check(r.spec, served, st, time.Now())
		}
	})
	out := supervisor.Outcome{Err: err, Ended: cmp.Or(ended, time.Now()), Started: 1}
	st, _ := n.Status(asks) // it fails only if its context has ended
	p := pipelineOf(st, r.spec.Pipeline.Name)
	if p.State != "" {
		out.Last = &st
	}
	out.Exact = out.Last != nil || err == nil && r.cfg.Submit == "" && !ended.IsZero()
	switch {
	case !ended.IsZero():
	case p.State == "failed" && p.RecordsIn > 0: // while it drained
		out.Err = r.cfg.failure(p)
	case err == nil:
		out.Err = fmt.Errorf("node %s was drained before pipeline %s had finished", runNode, p.Name)
	}
	return out
}

// lookEvery is the longest time between two looks at the status. Where nobody waits for an end, frequent looks would be most of what an
// idle run costs.
func (r *localRun) lookEvery() time.Duration {
	if r.spec.Endless() && r.cfg.Submit == "" {
		return pollEvery
	}
	return local.EndEvery
}

// errStopped has node.RunToEnd end the node.
var errStopped = errors.New("the run has stopped")

// runUntil runs a node until look returns true or an error, and returns when that was. The time is zero if the node ended first.
func runUntil(ctx context.Context, n *node.Node, every time.Duration, look func(api.Status) (bool, error)) (ended time.Time, err error) {
	ran := node.RunToEnd(ctx, n, "", every, func(st api.Status) error {
		if done, why := look(st); ended.IsZero() && (done || why != nil) {
			ended, err = time.Now(), why
		}
		if ended.IsZero() {
			return nil
		}
		return errStopped
	})
	for _, part := range parts(ran) {
		if !errors.Is(part, errStopped) {
			err = cmp.Or(err, part)
		}
	}
	return ended, err
}
