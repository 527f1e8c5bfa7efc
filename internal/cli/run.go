package cli

import (
	"context"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/assemble"
	"weir/internal/cluster/callerdir"
	"weir/internal/cluster/logbuffer"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/run"
	"weir/internal/run/datadir"
	"weir/internal/run/session"
	"weir/node"
	"weir/node/api"
)

// newRunCommand returns "weir run", which runs an entire pipeline until its input ends. By default a single node in
// this process serves all roles. A remote run uses other machines too: those of an existing cluster with --join, or
// hosts that are reached over SSH with --on. The node in this process then serves only the taps, the sinks, and the
// roles that are Go functions compiled into this program.
func newRunCommand(funcs node.Funcs) *cobra.Command {
	r := newPipelineRunner(funcs)
	cmd := &cobra.Command{
		Use:   "run FILE",
		Short: "Run a whole pipeline in this process",
		Long: `run runs all roles of a pipeline in one process, on all cores, until the input has ended and every record is
acknowledged. The first Ctrl-C stops the taps and finishes the records in flight. A second one stops immediately.

A record that a role cannot process stops the run. With --data-dir the record becomes a dead letter instead, and the
run continues. The next run with that directory leaves the output of a fresh run, even after a failure or kill -9. It
adds what is new, or starts over, as after an edit, a corrected input or a deleted output. If that needs a decision, it
changes nothing, names the choices and exits 78. With --resume, stdin, a tap program, a stream or a stdout sink, it only
adds what is new.

With --from-start, run reads all input again in any case: it deletes positions, state and the offsets of a Kafka
group, and replaces the files that the pipeline has written.

A summary goes to stderr. A pipeline with sink: stdout prints one only if there are dead letters. FILE may be a
pipe; its paths are then relative to the current directory.

A pipeline with tap: jobs runs until Ctrl-C. With --submit it runs a job, prints the result, and exits when no job is left.

With --limit, each tap reads only its next lines, and the next run with that --data-dir continues there.

With --dry, run prints the first records on each edge. It opens no sink and stores nothing, but programs and endpoints
are called, unless they have idempotent: false. If a record fails it exits 65, or 0 with --data-dir, although it never
opens that directory.

With --join, only taps, sinks and Go roles run here. All other roles run on the nodes of a cluster that were started
with --allow-exec, and their programs and files are sent there. --data-dir stays on this machine, so the run
can resume on any cluster.`,
		Example:           "  weir run examples/gosrc/weir.yaml --set src=$(go env GOROOT)/src",
		Args:              oneFileArg,
		ValidArgsFunction: completeFile,
	}
	var remote remoteFlags
	var dry dryRunFlags
	r.addFlags(cmd)
	dry.addFlags(cmd)
	r.caller.addFlags(cmd.Flags())
	remote.addRemoteFlags(cmd.Flags())
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if err := dry.validate(cmd); err != nil {
			return err
		}
		r.Limit = int64(dry.limit)
		if dry.enabled && r.FromStart {
			return exitcode.Errorf(exitcode.Usage, "--dry cannot be combined with --from-start: remove one of them")
		}
		// --forget names the roles whose cached responses are deleted before the run.
		if dry.enabled && len(r.Forget) > 0 {
			return exitcode.Errorf(exitcode.Usage, "--dry cannot be combined with --forget, since it uses no stored responses: remove one of them")
		}
		if dry.enabled && len(r.Keep) > 0 {
			return exitcode.Errorf(exitcode.Usage, "--dry cannot be combined with --keep, since it uses no stored responses: remove one of them")
		}
		return r.runWithTimeout(cmd, args[0], func(ctx context.Context) error {
			ctx, stop := r.watchCaller(ctx)
			defer stop()
			if remote.remoteFlagName() != "" {
				return r.run(ctx, remote)
			}
			// A parent process may have passed a cluster secret on an inherited file descriptor. A local run does not need the
			// secret, but reads it and closes the descriptor, so that the pipeline's programs do not inherit it.
			if _, err := takeInheritedSecret(remote.SecretFD); err != nil {
				return err
			}
			if dry.enabled {
				return dry.run(ctx, r)
			}
			return r.run(ctx, remote)
		})
	})
	return cmd
}

// isRegularFile reports whether w is a regular file.
func isRegularFile(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	fi, err := f.Stat()
	return err == nil && fi.Mode().IsRegular()
}

// run runs the pipeline file to completion, in this process or on the machines that remote names.
func (r *pipelineRunner) run(ctx context.Context, remote remoteFlags) error {
	startedAt := time.Now()
	// The pipeline file may be a Unix pipe. r.Set has the variables from --set, and r.con is the console for messages.
	f, err := loadPipelineFromPath(r.File, r.Set, &r.notices)
	if err != nil {
		return err
	}
	if f, err = datadir.ChooseDefaults(r.DataDir, f, r.Request, r.Notify); err != nil {
		return err
	}
	// Start with the mode of a local run. Because a single node serves all roles, they may prune records, which means to
	// omit the fields that no later step reads.
	mode := plan.RunMode{Place: plan.SingleNode, Machine: assemble.ThisMachine(), DataDir: r.DataDir != "", Memory: int64(r.Memory), Prune: true}
	local := plan.LocalNode{ID: datadir.RunNodeID}
	if flag := remote.remoteFlagName(); flag != "" {
		if err := r.checkRemoteRun(f, flag); err != nil {
			return err
		}
		mode = plan.RunMode{Place: plan.RemoteCluster, Machine: mode.Machine, DataDir: mode.DataDir}
		r.onCluster, r.onHosts = true, len(remote.On) > 0
		local.ID = callerdir.NodeName // the temporary node with which this process joins the cluster
		// A run without a data directory is never resumed, so nothing has to find it again by name. It gets a unique name,
		// which lets several runs of one file share a cluster. Spread makes its taps choose a block size that gives work to all
		// nodes of the cluster.
		if !mode.DataDir {
			mode.RunName, mode.Spread = run.UniquePipelineName(f.Pipeline.Name), true
			local.ID = mode.RunName
		}
	}
	cfg := session.Config{Plan: plan.New(f, mode), Name: f.Pipeline.Name, Nodes: []plan.LocalNode{local}, Began: startedAt}
	if err := reportProblems(&r.notices, rerun.ResumeProblems(cfg.Plan)); err != nil {
		return err
	}
	if err := r.openProject(ctx, f); err != nil {
		return err
	}
	remote.inheritedSecret = sync.OnceValues(func() (string, error) { return takeInheritedSecret(remote.SecretFD) })
	cfg.WithTarget = r.loadCheckTarget(ctx, remote)
	return r.withSession(cfg, func(s *session.Session) error {
		// Progress and summary must not get mixed up with records on the terminal. If a sink writes to stdout, r.quiet
		// suppresses the summary unless there are dead letters.
		usesStdout, readsTerminal := stdioUsage(s.Plan.File())
		r.quiet, r.meter.showBars = usesStdout, true
		// Live enables the progress display. Turn it off if records are typed on the terminal or may appear there.
		r.con.Live = r.con.Live && !readsTerminal && (!usesStdout || isRegularFile(r.stdout))
		// The first Ctrl-C cancels ctx, which makes the run drain. The false says that "weir up" has not started this process,
		// in which case it would have to ignore Ctrl-C.
		ctx, stop := drainOnSignal(ctx, false, r.cleanUpForExit)
		defer stop()
		if mode.Place == plan.SingleNode {
			return s.RunInProcess(ctx, r.localNodeConfig())
		}
		defer s.NotifyOnInterrupt(ctx)()
		err := remote.withCluster(ctx, r.con, func(cluster *run.Cluster) error { return s.RunOnCluster(ctx, r.localNodeConfig(), *cluster) })
		for _, advice := range s.ExplainMissing(err) {
			r.Notify(advice)
		}
		return err
	})
}

// loadCheckTarget returns session.Config.WithTarget, for this machine or for those that remote names.
func (r *pipelineRunner) loadCheckTarget(ctx context.Context, remote remoteFlags) func(session.LoadCheck) error {
	return func(check session.LoadCheck) error {
		ctx, stop := drainOnSignal(ctx, false, r.cleanUpForExit)
		defer stop()
		cfg := r.localNodeConfig()
		cfg.Node.HTTP = api.TCP{}
		if remote.remoteFlagName() == "" {
			return check(ctx, cfg, run.InProcess{})
		}
		return remote.withCluster(ctx, r.con, func(cluster *run.Cluster) error {
			cluster.Say, cluster.OnUnhealthy, cluster.JoinWait = func(string) {}, nil, r.watchdog.Timeout // The run itself reports the same.
			return check(ctx, cfg, *cluster)
		})
	}
}

// localNodeConfig returns the configuration of the node in this process, as the flags specify it.
func (r *pipelineRunner) localNodeConfig() run.Config {
	logBuffer := logbuffer.New(newLogHandler(r.con, r.LogLevel))
	cfg := node.Config{Memory: int64(r.Memory), HTTP: r.HTTP, Log: slog.New(logBuffer), LogBuffer: logBuffer}
	if r.DataDir != "" {
		// Broken is called when the data directory can no longer be written.
		cfg.Broken = func(err error) {
			r.cleanUpForExit()
			exitOnDiskFailure(r.con, err)
		}
	}
	env := assemble.Env{Funcs: r.Funcs}
	r.caller.connect(&env)
	return run.Config{Node: cfg, Env: env}
}

// checkRemoteRun rejects a remote run that would get its input from "weir submit", --submit or "weir put". Those address
// a pipeline by its name in the cluster, but the pipeline of a remote run is temporary, and has no permanent name
// there. flag is "--join" or "--on", for the message.
func (r *pipelineRunner) checkRemoteRun(f *pipefile.File, flag string) error {
	if r.Submit != "" {
		return exitcode.Errorf(exitcode.Usage, "--submit cannot be combined with %s: use weir apply --ship, and then weir submit", flag)
	}
	for _, role := range f.Pipeline.Roles {
		if role.Jobs != nil || role.Put { // The role is fed by "weir submit" or "weir put".
			return exitcode.Errorf(exitcode.Usage, "role %s receives input from clients, but the pipeline has no stable name with %s: use weir apply --ship",
				role.Name, flag)
		}
	}
	return nil
}
