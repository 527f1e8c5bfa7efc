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

	"weir/internal/base/bytesize"
	"weir/internal/base/platform"
	"weir/internal/base/shellcmd"
	"weir/internal/base/terminal"
	"weir/internal/cmdchain"
	"weir/internal/exitcode"
	"weir/internal/run"
	"weir/internal/run/pipe"
	"weir/topology"
)

// pipeConfig is what `pipe` was asked to do.
type pipeConfig struct {
	joinConfig
	pipe.CommandLine
	Procs     int // of each command at once
	Explain   bool
	RecordMax bytesize.Bytes
	Memory    bytesize.Bytes
	LogLevel  slog.Level

	nodeProcs int // Procs on each node of a cluster; 0: one for each of its CPUs
}

// pipeGrace is how long `pipe` waits for its commands after an interrupt. They are killed after 2 s, but nothing ends a write to a
// stdout that is not read.
const pipeGrace = 3 * time.Second

// recordMaxDefault is the most a line may hold, in bytes.
const recordMaxDefault bytesize.Bytes = 1 << 20

// procsMax is the most processes of a command at once: as many as a file may ask for (spec).
const procsMax = 4096

func newPipe() *cobra.Command {
	cfg := pipeConfig{
		Procs: platform.AvailableCPUs(), RecordMax: recordMaxDefault, Memory: memoryDefault, LogLevel: slog.LevelWarn,
	}
	cmd := &cobra.Command{
		Use:   "pipe 'CMD' ['CMD' ...]",
		Short: "Run stdin through commands to stdout as a shell does, but in parallel",
		Long: `pipe prints what the shell would print for CMD | CMD | ... Each CMD may itself be a shell pipeline.

A command that treats each line independently, such as grep, cut and most uses of sed, awk and jq, runs in parallel
on blocks of lines. A command that needs the whole stream, such as sort, uniq, head or wc, runs once. A program that
weir does not know runs in parallel, so use --whole if it must see all lines. --explain shows how each command will
run, and numbers the commands for --whole and --each.

If a command fails, pipe reports its exit code and exits 1. A grep without a match is not a failure, except with -q.

With --join, the parallel commands run on the nodes of a cluster, with -j processes on each. The files that they name
by relative paths are sent along. Commands that run once stay on this machine.`,
		Example: `  weir pipe 'grep -v ^#' 'tr a-z A-Z' <hosts
  weir pipe 'jq -r .user | sort | uniq -c' <events.jsonl`,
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
	flags.IntVarP(&cfg.Procs, "procs", "j", cfg.Procs, "run `NUMBER` processes of each command at once")
	ordered := flags.Bool("ordered", false, "keep the order of stdin, which is the default")
	flags.BoolVar(&cfg.Unordered, "unordered", false, "allow blocks of lines to be reordered, except upstream of a command that runs once")
	flags.IntSliceVar(&cfg.Whole, "whole", nil, "run command `N` once, over the whole stream; may be given several times")
	flags.IntSliceVar(&cfg.Each, "each", nil, "run command `N` in parallel, on blocks of lines; may be given several times")
	flags.BoolVar(&cfg.Explain, "explain", false, "show how each command would run, and run nothing")
	flags.Var(&cfg.RecordMax, "record-max", "the longest line; after a longer one, a command runs as a single process")
	flags.Var(&cfg.Memory, "memory", "the most memory for records in flight")
	cfg.addJoin(flags)
	cfg.addShip(flags)
	addLogLevel(cmd, &cfg.LogLevel)
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		cfg.Commands = args
		if cfg.Procs < 1 || cfg.Procs > procsMax {
			return exitcode.Errorf(exitcode.Usage, "-j %d: choose 1 to %d", cfg.Procs, procsMax)
		}
		if *ordered && cfg.Unordered {
			return exitcode.Errorf(exitcode.Usage, "--ordered and --unordered: leave one of both out")
		}
		if cfg.RecordMax > topology.RecordBytesCeiling {
			return exitcode.Errorf(exitcode.Config, "record-max is %d bytes, it can be up to %d", cfg.RecordMax, topology.RecordBytesCeiling)
		}
		parts, err := pipe.SplitIntoParts(cfg.CommandLine)
		if err != nil {
			return exitcode.Wrap(exitcode.Usage, err)
		}
		if cfg.Explain {
			return explainPipe(cmd.OutOrStdout(), cfg, parts)
		}
		if flags.Changed("procs") {
			cfg.nodeProcs = cfg.Procs
		}
		ctx, stop := drainOnSignal(cmd.Context(), false, func() {})
		defer stop()
		return cfg.onCluster(ctx, cmd.ErrOrStderr(), func(c *run.Cluster) error { return runPipe(ctx, cmd.ErrOrStderr(), cfg, c, parts) })
	})
	return cmd
}

// runPipe runs the parts from stdin to stdout. The cluster, which may be nil, runs the parallel ones.
func runPipe(ctx context.Context, stderr io.Writer, cfg pipeConfig, c *run.Cluster, parts []pipe.Part) error {
	each := pipe.Config{Procs: cfg.Procs, RecordMax: int(cfg.RecordMax), Memory: max(int64(cfg.Memory), memoryLeast)}
	each.Log = slog.New(logHandler(stderr, cfg.LogLevel))
	var steps []cmdchain.Step
	if _, typed := terminal.WrapIfTerminal(os.Stdin).(terminal.SafeWriter); typed && parts[0].RunsOnce() {
		steps = append(steps, cmdchain.CopyStep())
	}
	for _, part := range parts {
		step, err := part.NewStep(each, c, cfg.nodeProcs, cfg.Ship)
		if err != nil {
			return err
		}
		steps = append(steps, step)
	}
	ended := make(chan error, 1)                                              // length 1: nobody may wait any more
	go func() { ended <- cmdchain.Run(ctx, os.Stdin, os.Stdout, steps...) }() // ended by ctx, or with this process
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	select {
	case <-ended:
	case <-time.After(pipeGrace):
	}
	return context.Cause(ctx)
}

// explainPipe writes a line for each stage.
func explainPipe(w io.Writer, cfg pipeConfig, parts []pipe.Part) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, part := range parts {
		how := "parallel"
		if part.RunsOnce() {
			how = "once"
		} else if part.Unordered {
			how = "parallel, unordered"
		}
		for _, st := range part.Stages {
			why := cmp.Or(st.Why, "it treats each line alone")
			if st.Scope == shellcmd.Unknown && !slices.Contains(cfg.Each, st.Number) {
				why = fmt.Sprintf("%s; give --whole %d if it needs all lines", cmp.Or(st.Why, "weir does not know it"), st.Number)
			}
			fmt.Fprintf(table, "%d\t%s\t%s\t# %s\n", st.Number, how, terminal.Sanitize(strings.Join(strings.Fields(st.Text), " ")), terminal.Sanitize(why))
		}
	}
	return table.Flush()
}
