package cli

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/assemble"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/datadir"
	"weir/internal/run/session"
	"weir/internal/run/supervisor"
	"weir/node"
)

// newUpCommand returns "weir up", which runs a pipeline as a real cluster on this machine. Each node is a child process
// that runs "weir start", and package supervisor manages those processes.
func newUpCommand(funcs node.Funcs) *cobra.Command {
	r := newPipelineRunner(funcs)
	cmd := &cobra.Command{
		Use:   "up FILE",
		Short: "Run a whole pipeline on this machine, one process per node",
		Long: `up is like run, but starts each node of the pipeline as a separate process on this machine. Use it to see how a
cluster behaves, for example when a node is killed. The first Ctrl-C stops the taps and finishes the records in
flight. A second one stops immediately.

Dead letters, resuming with --data-dir, --from-start and jobs work as in weir run. FILE cannot be a pipe, because
every node reads it.`,
		Example:           "  weir up examples/gosrc/weir.yaml --set src=$(go env GOROOT)/src",
		Args:              oneFileArg,
		ValidArgsFunction: completeFile,
	}
	r.addFlags(cmd)
	cmd.Flags().DurationVar(&r.KillAfter, "kill-orchestrator", 0,
		"kill -9 the leader's process this long `AFTER` the first record reached a sink, or a role that waits for all input")
	cmd.Flags().IntVar(&r.Voters, "voters", defaultVoters, "`NUMBER` of nodes that elect the leader, 1 to 5")
	cmd.Flags().Int64Var(&r.Limit, "limit", 0, "read only the next `NUMBER` lines of each tap (default all); no environment variable sets this flag")
	cmd.Flags().Lookup("limit").Annotations = map[string][]string{noEnvAnnotation: {"WEIR_LIMIT is meant for other commands"}}
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("limit") && r.Limit < 1 {
			return exitcode.Errorf(exitcode.Usage, "--limit %d: choose 1 or more", r.Limit)
		}
		return r.runWithTimeout(cmd, args[0], r.up)
	})
	return cmd
}

// up runs the pipeline file to completion. It must be called from the main goroutine, which is pinned to the main
// thread. The reason is that each node process asks for a signal when its parent dies. Linux sends that signal when the
// thread that started the child exits, and only the main thread is sure to live as long as this process.
func (r *pipelineRunner) up(ctx context.Context) error {
	switch {
	case r.Voters < 1 || r.Voters > maxVoters:
		return exitcode.Errorf(exitcode.Usage, "--voters %d: choose 1 to %d", r.Voters, maxVoters)
	case r.KillAfter < 0:
		return exitcode.Errorf(exitcode.Usage, "--kill-orchestrator %s: choose a duration of 0 or more", r.KillAfter)
	case isReadOnce(r.File): // for example, a Unix pipe or /dev/stdin
		return exitcode.Errorf(exitcode.Usage, "%s can be read only once, but each node reads the pipeline file: write it to a file", r.File)
	}
	f, err := loadForRun(r.File, r.Set, &r.notices) // r.Set holds the variables given with --set
	if err != nil {
		return err
	}
	if f, err = datadir.ChooseDefaults(r.DataDir, f, r.Request, r.Notify); err != nil {
		return err
	}
	if err := r.openProject(ctx, f); err != nil { // The nodes then find the environment in the cache.
		return err
	}
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the program to run nodes with: %w", err)
	}
	signals := make(chan os.Signal, 2) // buffered, so that a second Ctrl-C is not lost
	defer signal.Stop(signals)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // A canceled context drains the run, and never counts as a second signal.
		var stop context.CancelFunc
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
	}
	return r.runInProcesses(ctx, f, run.LocalProcesses{Config: r.supervisorConfig(exe), Signals: signals})
}

// runInProcesses plans f for one process per node, and runs it in those processes.
func (r *pipelineRunner) runInProcesses(ctx context.Context, f *pipefile.File, procs run.LocalProcesses) error {
	p := plan.New(f, plan.RunMode{Place: plan.LocalProcesses, Machine: assemble.ThisMachine(), DataDir: r.DataDir != ""})
	// A session holds what one run of the pipeline needs, and withSession opens and closes it around the callback.
	cfg := session.Config{Plan: p, Name: f.Pipeline.Name, Nodes: p.LocalNodes(r.Voters), WithTarget: r.loadCheckTarget(ctx, remoteFlags{})}
	return r.withSession(cfg, func(s *session.Session) error {
		usesStdout, readsTerminal := stdioUsage(p.File())
		// The meter displays the progress of the run. It draws no bars if records are printed to stdout or typed on the
		// terminal, because redrawing the bars would overwrite those lines.
		r.meter.showBars = !usesStdout && !readsTerminal
		r.meter.render(r.con)
		defer r.con.SetProgress("")
		return s.RunInChildProcesses(ctx, procs)
	})
}

// supervisorConfig returns the configuration for starting the node processes, all of which run the binary exe.
func (r *pipelineRunner) supervisorConfig(exe string) supervisor.Config {
	// Args go to every node, and FirstArgs only to the first. KillAfter is the delay of --kill-orchestrator.
	c := supervisor.Config{
		Exe: exe, Env: removeFlagEnvVars(os.Environ(), newStartCommand(nil).Flags()), FirstArgs: httpArgs(r.HTTP),
		Stdout: r.stdout, Console: r.con, KillAfter: r.KillAfter,
		Args: []string{"--file", r.File, "--memory", r.Memory.String(), "--voters", strconv.Itoa(r.Voters), "--log-level", r.LogLevel.String()},
	}
	if r.MaxDead != nil {
		c.Args = append(c.Args, "--max-dead", strconv.FormatUint(*r.MaxDead, 10))
	}
	if logsJSON(r.con) {
		c.Args = append(c.Args, "--log-format", "json")
	}
	for _, name := range slices.Sorted(maps.Keys(r.Set)) {
		c.Args = append(c.Args, "--set", name+"="+r.Set[name])
	}
	return c
}
