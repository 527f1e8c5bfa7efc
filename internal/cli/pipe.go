package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/assemble/cmdchain"
	"weir/internal/base/bytesize"
	"weir/internal/base/platform"
	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/internal/run"
	"weir/internal/run/pipe"
	"weir/topology"
)

// pipeConfig holds the flags and arguments of "weir pipe".
type pipeConfig struct {
	remoteFlags
	pipe.CommandLine
	Procs     int // -j: concurrent processes per command on this machine
	Explain   bool
	RecordMax bytesize.Bytes // --record-max: the limit on the length of a line
	Memory    bytesize.Bytes
	LogLevel  slog.Level

	nodeProcs int // -j for each node of a cluster; 0 if the flag was not given, which means one per CPU
}

// pipeShutdownTimeout is how long "weir pipe" waits for its commands after an interrupt. The commands are killed after
// 2 s, so it expires only if this process is stuck writing to a stdout that nobody reads, which cannot be interrupted.
const pipeShutdownTimeout = 3 * time.Second

// defaultMaxRecordBytes is the default of --record-max, which limits the length of a line.
const defaultMaxRecordBytes bytesize.Bytes = 1 << 20

// maxProcs limits the concurrent processes of a command. It equals the limit in pipeline files.
const maxProcs = 4096

// newPipeCommand returns "weir pipe", a parallel replacement for a shell pipeline.
//
// In this file, a stage is one command of the shell pipeline, and a part is a group of adjacent stages that run in the
// same way. A part whose commands treat each line independently runs in parallel on blocks of lines. Any other part runs
// once over the entire stream.
func newPipeCommand() *cobra.Command {
	cfg := pipeConfig{
		Procs: platform.AvailableCPUs(), RecordMax: defaultMaxRecordBytes, Memory: defaultNodeMemory, LogLevel: slog.LevelWarn,
	}
	cmd := &cobra.Command{
		Use:   "pipe 'CMD' ['CMD' ...]",
		Short: "Run stdin through commands to stdout as a shell does, but in parallel",
		Long: `pipe prints what the shell would print for CMD | CMD | ... Each CMD may itself be a shell pipeline.

A command that treats each line independently, such as grep, cut and most uses of sed, awk and jq, runs in parallel
on blocks of lines. A command that needs the whole stream, such as sort, uniq, head or wc, runs once. A program that
weir does not know runs once too, unless -j, --on, --join or --each asks for more. --explain shows how each command
will run, and numbers the commands for --whole and --each.

If a command fails, pipe reports its exit code and exits 1. A grep without a match is not a failure, except with -q.

The command after --arg runs once for each line, with the line in place of {}, or else as its last argument. The line
needs no quoting. If the command fails on a line, pipe reports that line, continues with the others, and exits 1.

With --join, the parallel commands run on the nodes of a cluster, with -j processes on each. The files that they name
by relative paths are sent along. Commands that run once stay on this machine.`,
		Example: `  weir pipe 'grep -v ^#' 'tr a-z A-Z' <hosts
  weir pipe 'jq -r .user | sort | uniq -c' <events.jsonl
  find . -name '*.log' | weir pipe --arg 'gzip {}'`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return errors.New("pipe takes at least one command")
			}
			if i := slices.IndexFunc(args, func(cmd string) bool { return strings.TrimSpace(cmd) == "" }); i >= 0 {
				return fmt.Errorf("command %d is empty", i+1)
			}
			return nil
		},
	}
	flags := cmd.Flags()
	flags.IntVarP(&cfg.Procs, "procs", "j", cfg.Procs, "run `NUMBER` processes of each command concurrently")
	ordered := flags.Bool("ordered", false, "keep the order of stdin, which is the default")
	flags.BoolVar(&cfg.Unordered, "unordered", false, "allow blocks of lines to be reordered, except upstream of a command that runs once")
	flags.IntSliceVar(&cfg.Whole, "whole", nil, "run command `N` once, over the whole stream; may be given several times")
	flags.IntSliceVar(&cfg.Each, "each", nil, "run command `N` in parallel, on blocks of lines; may be given several times")
	flags.BoolFunc("arg", "run the next command once for each line, with the line in place of {}", func(value string) error {
		if value != "true" {
			return errors.New("write the command after a space, as in --arg 'gzip {}'")
		}
		cfg.Arg = append(cfg.Arg, flags.NArg()+1) // NArg counts the commands before this flag.
		return nil
	})
	flags.BoolVar(&cfg.Explain, "explain", false, "show how each command would run, and run nothing")
	flags.Var(&cfg.RecordMax, "record-max", "the maximum line length; after a longer one, a command runs as a single process")
	flags.Var(&cfg.Memory, "memory", "the maximum memory for records in flight")
	cfg.addRemoteFlags(flags)
	cfg.addShipFlag(flags)
	addLogFlags(cmd, &cfg.LogLevel)
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		cfg.Commands = args
		for i := range cfg.Arg {
			cfg.Arg[i] = min(cfg.Arg[i], len(args)) // After the last command, the flag applies to that one.
		}
		if cfg.Procs < 1 || cfg.Procs > maxProcs {
			return exitcode.Errorf(exitcode.Usage, "-j %d: choose 1 to %d", cfg.Procs, maxProcs)
		}
		if *ordered && cfg.Unordered {
			return exitcode.Errorf(exitcode.Usage, "--ordered and --unordered: remove one of them")
		}
		if cfg.RecordMax > topology.RecordBytesCeiling {
			return exitcode.Errorf(exitcode.Config, "record-max is %d bytes, but must be at most %d", cfg.RecordMax, topology.RecordBytesCeiling)
		}
		cfg.IsParallel = flags.Changed("procs") && cfg.Procs > 1 || cfg.remoteFlagName() != ""
		parts, err := pipe.SplitIntoParts(cfg.CommandLine)
		if err != nil {
			return exitcode.Wrap(exitcode.Usage, err)
		}
		if cfg.Explain {
			return explainPipe(cmd.OutOrStdout(), parts)
		}
		if isTerminal(os.Stderr) {
			reportUnknownPrograms(cmd.ErrOrStderr(), parts)
		}
		if flags.Changed("procs") {
			cfg.nodeProcs = cfg.Procs
		}
		// drainOnSignal returns a context that the first SIGINT or SIGTERM cancels. The other arguments are unused here: false
		// selects the normal handling of signals, and there is nothing to clean up before a forced exit.
		ctx, stop := drainOnSignal(cmd.Context(), false, func() {})
		defer stop()
		// As in a shell, the commands wait for a slow reader of stderr. That must not keep a signal from ending the run.
		stderrQueue.NeverDrop.Store(true)
		defer context.AfterFunc(ctx, func() { stderrQueue.NeverDrop.Store(false) })()
		return cfg.withCluster(ctx, cmd.ErrOrStderr(), func(c *run.Cluster) error { return runPipe(ctx, cmd.ErrOrStderr(), cfg, c, parts) })
	})
	return cmd
}

// runPipe connects stdin to stdout through parts. If cluster is not nil, the parallel parts run there.
func runPipe(ctx context.Context, stderr io.Writer, cfg pipeConfig, cluster *run.Cluster, parts []pipe.Part) error {
	stepCfg := pipe.Config{Procs: cfg.Procs, RecordMax: int(cfg.RecordMax), Memory: max(int64(cfg.Memory), minNodeMemory)}
	stepCfg.Log = slog.New(newLogHandler(stderr, cfg.LogLevel))
	var steps []cmdchain.Step // the runnable form of each part, in order from stdin to stdout
	// Commands run in their own process groups, where they cannot read from a terminal. A first part that runs once would
	// inherit stdin. If stdin is a terminal, this process therefore reads it, and copies the data to that part.
	if isTerminal(os.Stdin) && parts[0].RunsOnce() {
		steps = append(steps, cmdchain.CopyStep())
	}
	for _, part := range parts {
		step, err := part.NewStep(stepCfg, cluster, cfg.nodeProcs, cfg.Ship)
		if err != nil {
			return err
		}
		steps = append(steps, step)
	}
	done := make(chan error, 1)                                              // buffered, since runPipe may have stopped waiting
	go func() { done <- cmdchain.Run(ctx, os.Stdin, os.Stdout, steps...) }() // exits with ctx, or else with the process
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-time.After(pipeShutdownTimeout):
	}
	return context.Cause(ctx)
}

// isTerminal reports whether f is a terminal. WrapIfTerminal returns a SafeWriter only for one.
func isTerminal(f *os.File) bool {
	_, isWrapped := terminal.WrapIfTerminal(f).(terminal.SafeWriter)
	return isWrapped
}

// reportUnknownPrograms names the commands that run once only because weir does not know them.
func reportUnknownPrograms(w io.Writer, parts []pipe.Part) {
	for _, part := range parts {
		if stage := part.Stages[0]; stage.IsUnknown && part.RunsOnce() {
			fmt.Fprintf(w, "weir: command %d runs once: %s\n", stage.Number, terminal.Sanitize(reasonForMode(part, stage)))
		}
	}
}

// reasonForMode says why a stage runs once or in parallel. For an unknown program, it adds how to choose the other mode.
func reasonForMode(part pipe.Part, stage pipe.Stage) string {
	if !stage.IsUnknown {
		return cmp.Or(stage.Why, "it treats each line alone")
	}
	reason := cmp.Or(stage.Why, "weir does not know it")
	if part.RunsOnce() {
		return fmt.Sprintf("%s; give -j or --each %d if it treats each line alone", reason, stage.Number)
	}
	return fmt.Sprintf("%s; give --whole %d if it needs all lines", reason, stage.Number)
}

// explainPipe implements --explain. For each command, it writes a line that says how the command would run, and why.
func explainPipe(w io.Writer, parts []pipe.Part) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, part := range parts {
		mode := "parallel"
		if part.RunsOnce() {
			mode = "once"
		} else if part.Unordered {
			mode = "parallel, unordered"
		}
		for _, stage := range part.Stages {
			fmt.Fprintf(table, "%d\t%s\t%s\t# %s\n", stage.Number, mode,
				terminal.Sanitize(strings.Join(strings.Fields(stage.Text), " ")), terminal.Sanitize(reasonForMode(part, stage)))
		}
	}
	return table.Flush()
}
