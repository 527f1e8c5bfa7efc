package cli

import (
	"context"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/assemble"
	"weir/internal/callerdir"
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/datadir"
	"weir/internal/run/session"
	"weir/node"
	"weir/node/admin"
)

func newRun(funcs node.Funcs) *cobra.Command {
	v := newRunVerb(funcs)
	cmd := &cobra.Command{
		Use:   "run FILE",
		Short: "Run a whole pipeline in this process",
		Long: `run runs all roles of a pipeline in one process, on all cores, until the input has ended and every record is
acknowledged. The first Ctrl-C stops the taps and finishes the records in flight. A second one stops at once.

A record that a role cannot process stops the run. With --data-dir the record becomes a dead letter instead, and the
run continues. The next run with that directory resumes where this one ended, even after a failure or kill -9: it
reads only new files, replaced files and appended lines. With --from-start it reads all input again instead: it forgets
positions, state and the offsets of a Kafka group, and replaces the files that the pipeline has written.

A summary goes to stderr. A pipeline with sink: stdout prints one only if there are dead letters. FILE may be a
pipe; its paths are then relative to the current directory.

A pipeline with tap: jobs runs until Ctrl-C. With --submit it runs a job, prints the result, and exits when no job is left.

With --limit, each tap reads only its next lines, and the next run with that --data-dir continues there.

With --dry, run prints the first records on each edge. It opens no sink and stores nothing, but programs and endpoints
have their side effects. If a record fails it exits 65, or 0 with --data-dir, although it never opens that directory.

With --join, only taps, sinks and Go roles run here. All other roles run on the nodes of a cluster that were started
with --allow-exec, and their programs and files are sent there. --data-dir stays on this machine, so the run
can resume on any cluster.`,
		Example:           "  weir run examples/gosrc/weir.yaml --set src=$(go env GOROOT)/src",
		Args:              oneFile,
		ValidArgsFunction: completeFile,
	}
	var machines joinConfig
	var dry dryFlags
	v.addFlags(cmd)
	dry.add(cmd)
	machines.addJoin(cmd.Flags())
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		if err := dry.check(cmd); err != nil {
			return err
		}
		v.Limit = int64(dry.limit)
		if dry.on && v.FromStart {
			return exitcode.Errorf(exitcode.Usage, "--dry does not go with --from-start: leave one out")
		}
		if dry.on && len(v.Forget) > 0 {
			return exitcode.Errorf(exitcode.Usage, "--dry does not go with --forget, since it uses no remembered answers: leave one out")
		}
		return v.guard(cmd, args[0], func(ctx context.Context) error {
			if machines.elsewhere() != "" {
				return v.run(ctx, machines)
			}
			if _, err := givenSecret(machines.SecretFD); err != nil { // no program shall find it
				return err
			}
			if dry.on {
				return dry.run(ctx, v)
			}
			return v.run(ctx, machines)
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

// run runs the pipeline of the file to its end, in this process or on the machines.
func (v *runVerb) run(ctx context.Context, machines joinConfig) error {
	began := time.Now()
	f, err := loadOnce(v.File, v.Set, v.con.Out)
	if err != nil {
		return err
	}
	way := plan.RunMode{Place: plan.SingleNode, Machine: assemble.ThisMachine(), DataDir: v.DataDir != "", Memory: int64(v.Memory), Prune: true}
	own := plan.LocalNode{ID: datadir.RunNodeID}
	if flag := machines.elsewhere(); flag != "" {
		if err := v.checkElsewhere(f, flag); err != nil {
			return err
		}
		way = plan.RunMode{Place: plan.RemoteCluster, Machine: way.Machine, DataDir: way.DataDir}
		own.ID = callerdir.NodeName
		if !way.DataDir {
			way.RunName, way.Spread = run.UniquePipelineName(f.Pipeline.Name), true
			own.ID = way.RunName
		}
	}
	cfg := session.Config{Plan: plan.New(f, way), Name: f.Pipeline.Name, Nodes: []plan.LocalNode{own}, Began: began}
	if err := tell(v.con.Out, cfg.Plan.ResumeProblems()); err != nil {
		return err
	}
	return v.inSession(cfg, func(s *session.Session) error {
		prints, typed := usesStdio(s.Plan.File()) // Progress and summary keep out of the way of records.
		v.quiet, v.meter.bars = prints, true
		v.con.Live = v.con.Live && !typed && (!prints || isRegular(v.stdout))
		ctx, stop := drainOnSignal(ctx, false, v.abandon)
		defer stop()
		if way.Place == plan.SingleNode {
			return s.RunInProcess(ctx, v.ownNode())
		}
		defer s.NotifyOnInterrupt(ctx)()
		return machines.onCluster(ctx, v.con, func(at *run.Cluster) error { return s.RunOnCluster(ctx, v.ownNode(), *at) })
	})
}

// ownNode is what the flags say of the node in this process.
func (v *runVerb) ownNode() run.Config {
	book := admin.NewLogbook(logHandler(v.con, v.LogLevel))
	own := node.Config{Memory: int64(v.Memory), HTTP: v.HTTP, Log: slog.New(book), Logbook: book}
	if v.DataDir != "" {
		own.Broken = func(err error) {
			v.abandon()
			exitBroken(v.con, err)
		}
	}
	return run.Config{Node: own, Env: assemble.Env{Funcs: v.Funcs}}
}

// checkElsewhere refuses flags and taps that need a pipeline which stays in its cluster. flag names the other machines.
func (v *runVerb) checkElsewhere(f *pipefile.File, flag string) error {
	if v.Submit != "" {
		return exitcode.Errorf(exitcode.Usage, "--submit does not go with %s: use weir apply --ship, and then weir submit", flag)
	}
	for _, r := range f.Pipeline.Roles {
		if r.Jobs != nil || r.Put {
			return exitcode.Errorf(exitcode.Usage, "role %s takes what others send to the pipeline, which has no lasting name with %s: use weir apply --ship",
				r.Name, flag)
		}
	}
	return nil
}
