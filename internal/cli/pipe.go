package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/exit"
	"weir/internal/filter"
	"weir/internal/platform"
	"weir/internal/shell"
	"weir/internal/size"
	"weir/internal/terminal"
	"weir/node/worker"
	"weir/topology"
)

// pipeConfig is what `pipe` was asked to do.
type pipeConfig struct {
	Commands  []string
	Procs     int // of each command at once
	Unordered bool
	Whole     []int // numbers of commands, from 1
	Each      []int
	Explain   bool
	RecordMax size.Bytes
	Memory    size.Bytes
	LogLevel  slog.Level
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

If a command fails, pipe reports its exit code and exits 1. A grep without a match is not a failure, except with -q.`,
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
		return pipe(cmd, cfg, plan)
	})
	return cmd
}

// pipe runs the segments from stdin to stdout.
func pipe(cmd *cobra.Command, cfg pipeConfig, plan []segment) error {
	log := slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: cfg.LogLevel}))
	var steps []filter.Step
	if _, typed := terminal.OnScreen(os.Stdin).(terminal.Screen); typed && plan[0].whole() {
		steps = append(steps, filter.Copy())
	}
	for _, seg := range plan {
		step, err := seg.step(cfg, log)
		if err != nil {
			return err
		}
		steps = append(steps, step)
	}
	ctx, stop := drainOnSignal(cmd.Context(), false, func() {})
	defer stop()
	ended := make(chan error, 1)                                              // length 1: nobody may wait any more
	go func() { ended <- filter.Chain(ctx, os.Stdin, os.Stdout, steps...) }() // ended by ctx, or with this process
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

// stage is a shell.Stage of the command of that number, from 1.
type stage struct {
	shell.Stage
	number int
}

// segment is one stage that runs once, or stages that follow each other on each block.
type segment struct {
	stages    []stage
	unordered bool
}

// json reports whether a stage reads values that may span lines.
func (s segment) json() bool {
	return slices.ContainsFunc(s.stages, func(st stage) bool { return st.JSON })
}

func (s segment) whole() bool { return s.stages[0].Scope == shell.Whole }

// planPipe decides how the commands run. It is pure.
func planPipe(cfg pipeConfig) (plan []segment, err error) {
	stages, err := pipeStages(cfg)
	if err != nil {
		return nil, err
	}
	lines := false // the last stage prints whole lines for each block, so the next one can take these as its block
	for _, st := range stages {
		// An unknown program may have side effects, so it gets no block that an upstream command has emptied. Nor may it or a
		// compressor be among the commands that start again where a value of JSON spans blocks.
		if !lines || st.Scope != shell.Each || st.Concat && plan[len(plan)-1].json() {
			plan = append(plan, segment{})
		}
		last := &plan[len(plan)-1]
		last.stages, lines = append(last.stages, st), st.Scope == shell.Each && !st.Concat
	}
	for i := len(plan) - 1; cfg.Unordered && i >= 0 && !plan[i].whole(); i-- {
		plan[i].unordered = !plan[i].json()
	}
	return plan, nil
}

// pipeStages parses the commands, and applies --whole and --each.
func pipeStages(cfg pipeConfig) (stages []stage, err error) {
	for _, n := range slices.Concat(cfg.Whole, cfg.Each) {
		if n < 1 || n > len(cfg.Commands) {
			return nil, fmt.Errorf("there is no command %d for --whole or --each: each argument is one command, so choose 1 to %d", n, len(cfg.Commands))
		}
		if slices.Contains(cfg.Whole, n) && slices.Contains(cfg.Each, n) {
			return nil, fmt.Errorf("--whole %d and --each %[1]d: leave one of both out", n)
		}
	}
	var all []shell.Stage
	for i, command := range cfg.Commands {
		parts, err := shell.Stages(command)
		if err != nil {
			return nil, fmt.Errorf("command %d: %w", i+1, err)
		}
		if len(parts) == 0 {
			return nil, fmt.Errorf("command %d is empty", i+1)
		}
		forced := shell.Stage{Text: command, Name: parts[0].Name, OK: parts[len(parts)-1].OK}
		switch {
		case slices.Contains(cfg.Whole, i+1):
			forced.Scope, forced.Why = shell.Whole, fmt.Sprintf("--whole %d", i+1)
			parts = []shell.Stage{forced}
		case slices.Contains(cfg.Each, i+1): // nothing is known of what it prints
			forced.Scope, forced.Why = shell.Unknown, fmt.Sprintf("--each %d", i+1)
			parts = []shell.Stage{forced}
		}
		all, stages = append(all, parts...), append(stages, slices.Repeat([]stage{{number: i + 1}}, len(parts))...)
	}
	shell.Chain(all)
	if last := &all[len(all)-1]; quiet.MatchString(last.Text) && last.Scope == shell.Whole {
		last.OK = nil
	}
	for i := range all {
		stages[i].Stage = all[i]
	}
	return stages, nil
}

// quiet matches the flags by which grep gives its result only as an exit code.
var quiet = regexp.MustCompile(`\s(-[[:alpha:]]*q[[:alnum:]]*|--quiet|--silent)(\s|$)`)

// explainPipe writes a line for each stage.
func explainPipe(w io.Writer, cfg pipeConfig, plan []segment) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, seg := range plan {
		how := "parallel"
		if seg.whole() {
			how = "once"
		} else if seg.unordered {
			how = "parallel, unordered"
		}
		for _, st := range seg.stages {
			why := cmp.Or(st.Why, "it treats each line alone")
			if st.Scope == shell.Unknown && !slices.Contains(cfg.Each, st.number) {
				why = fmt.Sprintf("%s; give --whole %d if it needs all lines", cmp.Or(st.Why, "weir does not know it"), st.number)
			}
			fmt.Fprintf(table, "%d\t%s\t%s\t# %s\n", st.number, how, terminal.Printable(strings.Join(strings.Fields(st.Text), " ")), terminal.Printable(why))
		}
	}
	return table.Flush()
}

// step returns what runs the segment.
func (s segment) step(cfg pipeConfig, log *slog.Logger) (filter.Step, error) {
	each := filter.Config{
		Procs: cfg.Procs, Unordered: s.unordered, Binary: s.stages[0].Concat, Pure: true,
		RecordMax: int(cfg.RecordMax), Memory: max(int64(cfg.Memory), memoryLeast), Log: log, Spans: s.json(),
	}
	for _, st := range s.stages {
		once, err := filter.Once(worker.Config{
			Sh: st.Text, OK: st.OK, Pipeline: pipeName, Node: pipeName, Role: cmp.Or(st.Name, "command"), Log: log,
		})
		if st.Piped {
			once = filter.Piped(once)
		}
		if err != nil || s.whole() {
			return once, err
		}
		each.Commands, each.Pure = append(each.Commands, once), each.Pure && st.Scope == shell.Each
	}
	return filter.Parallel(each), nil
}
