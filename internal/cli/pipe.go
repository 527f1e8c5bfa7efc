package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/exit"
	"weir/internal/base/platform"
	"weir/internal/base/size"
	"weir/internal/base/terminal"
	"weir/internal/chain"
	"weir/topology"
)

// pipeConfig is what `pipe` was asked to do.
type pipeConfig struct {
	joinConfig
	Commands  []string
	Procs     int // of each command at once
	Unordered bool
	Whole     []int // numbers of commands, from 1
	Each      []int
	Explain   bool
	RecordMax size.Bytes
	Memory    size.Bytes
	LogLevel  slog.Level

	nodeProcs int // Procs on each node of a cluster; 0: one for each of its CPUs
}

// pipeName is what the commands of `pipe` are told of their pipeline and their node.
const pipeName = "pipe"

// pipeGrace is how long `pipe` waits for its commands after an interrupt. They are killed after 2 s, but nothing ends a write to a
// stdout that is not read.
const pipeGrace = 3 * time.Second

// recordMaxDefault is the most a line may hold, in bytes.
const recordMaxDefault size.Bytes = 1 << 20

// procsMax is the most processes of a command at once: as many as a file may ask for (spec).
const procsMax = 4096

func newPipe() *cobra.Command {
	cfg := pipeConfig{
		Procs: platform.CPUs(), RecordMax: recordMaxDefault, Memory: memoryDefault, LogLevel: slog.LevelWarn,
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
			return exit.Errorf(exit.Usage, "-j %d: choose 1 to %d", cfg.Procs, procsMax)
		}
		if *ordered && cfg.Unordered {
			return exit.Errorf(exit.Usage, "--ordered and --unordered: leave one of both out")
		}
		if cfg.RecordMax > topology.RecordBytesCeiling {
			return exit.Errorf(exit.Config, "record-max is %d bytes, it can be up to %d", cfg.RecordMax, topology.RecordBytesCeiling)
		}
		plan, err := planPipe(cfg)
		if err != nil {
			return exit.With(exit.Usage, err)
		}
		if cfg.Explain {
			return explainPipe(cmd.OutOrStdout(), cfg, plan)
		}
		if flags.Changed("procs") {
			cfg.nodeProcs = cfg.Procs
		}
		ctx, stop := drainOnSignal(cmd.Context(), false, func() {})
		defer stop()
		return cfg.onCluster(ctx, cmd.ErrOrStderr(), func(c *cluster) error { return runPipe(ctx, cmd.ErrOrStderr(), cfg, c, plan) })
	})
	return cmd
}

// runPipe runs the segments from stdin to stdout. The cluster, which may be nil, runs the parallel ones.
func runPipe(ctx context.Context, stderr io.Writer, cfg pipeConfig, c *cluster, plan []segment) error {
	log := slog.New(logHandler(stderr, cfg.LogLevel))
	var steps []chain.Step
	if _, typed := terminal.OnScreen(os.Stdin).(terminal.Screen); typed && plan[0].whole() {
		steps = append(steps, chain.Copy())
	}
	for _, seg := range plan {
		step, err := seg.step(cfg, c, log)
		if err != nil {
			return err
		}
		steps = append(steps, step)
	}
	ended := make(chan error, 1)                                           // length 1: nobody may wait any more
	go func() { ended <- chain.Run(ctx, os.Stdin, os.Stdout, steps...) }() // ended by ctx, or with this process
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
