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
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/session"
	"weir/internal/run/supervisor"
	"weir/node"
)

func newUp(funcs node.Funcs) *cobra.Command {
	v := newRunVerb(funcs)
	cmd := &cobra.Command{
		Use:   "up FILE",
		Short: "Run a whole pipeline on this machine, one process per node",
		Long: `up is like run, but starts each node of the pipeline as a separate process on this machine. Use it to see how a
cluster behaves, for example when a node is killed. The first Ctrl-C stops the taps and finishes the records in
flight. A second one stops at once.

Dead letters, resuming with --data-dir, --from-start and jobs work as in weir run. FILE cannot be a pipe, because
every node reads it.`,
		Example:           "  weir up examples/gosrc/weir.yaml --set src=$(go env GOROOT)/src",
		Args:              oneFile,
		ValidArgsFunction: completeFile,
	}
	v.addFlags(cmd)
	cmd.Flags().DurationVar(&v.KillAfter, "kill-orchestrator", 0,
		"kill -9 the orchestrator's process this long `AFTER` the first record reached a sink")
	cmd.Flags().IntVar(&v.Voters, "voters", votersDefault, "`NUMBER` of nodes that elect the orchestrator, 1 to 5")
	cmd.Flags().Int64Var(&v.Limit, "limit", 0, "refused, with a pointer to weir run")
	_ = cmd.Flags().MarkHidden("limit") // fails only for a flag that is not there
	cmd.Flags().Lookup("limit").Annotations = map[string][]string{noVariable: {"WEIR_LIMIT is meant for other verbs"}}
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error { return v.guard(cmd, args[0], v.up) })
	return cmd
}

// up runs the pipeline of a file to its end. Call it from the main goroutine: see MainWith.
func (v *runVerb) up(ctx context.Context) error {
	switch {
	case v.Voters < 1 || v.Voters > votersMax:
		return exitcode.Errorf(exitcode.Usage, "--voters %d: choose 1 to %d", v.Voters, votersMax)
	case v.KillAfter < 0:
		return exitcode.Errorf(exitcode.Usage, "--kill-orchestrator %s: choose a time from 0 on", v.KillAfter)
	case isStream(v.File):
		return exitcode.Errorf(exitcode.Usage, "%s can be read once only, and each node reads the pipeline file: write it to a file", v.File)
	}
	f, err := loadSpec(v.File, v.Set, v.con.Out)
	if err != nil {
		return err
	}
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the program to run nodes with: %w", err)
	}
	signals := make(chan os.Signal, 2) // length 2: the second Ctrl-C must not get lost behind the first
	defer signal.Stop(signals)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	return v.inProcesses(ctx, f, run.LocalProcesses{Config: v.fleet(exe), Signals: signals})
}

func (v *runVerb) inProcesses(ctx context.Context, f *pipefile.File, at run.LocalProcesses) error {
	p := plan.New(f, plan.RunMode{Place: plan.LocalProcesses, Machine: assemble.ThisMachine(), DataDir: v.DataDir != ""})
	return v.inSession(session.Config{Plan: p, Name: f.Pipeline.Name, Nodes: p.LocalNodes(v.Voters)}, func(s *session.Session) error {
		prints, typed := usesStdio(p.File())
		v.meter.bars = !prints && !typed // records on the terminal would be wiped with the bars
		v.meter.draw(v.con)
		defer v.con.SetProgress("")
		return s.RunInChildProcesses(ctx, at)
	})
}

// fleet says how the processes of the run are started. They all run exe.
func (v *runVerb) fleet(exe string) supervisor.Config {
	c := supervisor.Config{
		Exe: exe, Env: withoutFlags(os.Environ(), newStart(nil).Flags()), FirstArgs: httpArgs(v.HTTP),
		Stdout: v.stdout, Console: v.con, KillAfter: v.KillAfter,
		Args: []string{"--file", v.File, "--memory", v.Memory.String(), "--voters", strconv.Itoa(v.Voters), "--log-level", v.LogLevel.String()},
	}
	if logsJSON(v.con) {
		c.Args = append(c.Args, "--log-format", "json")
	}
	for _, name := range slices.Sorted(maps.Keys(v.Set)) {
		c.Args = append(c.Args, "--set", name+"="+v.Set[name])
	}
	return c
}
