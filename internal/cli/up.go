package cli

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/exit"
	"weir/internal/run/supervisor"
	"weir/node"
)

func newUp(funcs node.Funcs) *cobra.Command {
	cfg := runConfig{Funcs: funcs, Memory: memoryDefault, LogLevel: slog.LevelWarn}
	cmd := &cobra.Command{
		Use:   "up FILE",
		Short: "Run a whole pipeline on this machine, one process per node",
		Long: `up is like run, but starts each node of the pipeline as a separate process on this machine. Use it to see how a
cluster behaves, for example when a node is killed. The first Ctrl-C stops the taps and finishes the records in
flight. A second one stops at once.

Dead letters, resuming with --data-dir, and jobs work as in weir run. FILE cannot be a pipe, because every node
reads it.`,
		Example:           "  weir up examples/gosrc/weir.yaml --set src=$(go env GOROOT)/src",
		Args:              oneFile,
		ValidArgsFunction: completeFile,
	}
	cfg.addFlags(cmd)
	cmd.Flags().DurationVar(&cfg.KillAfter, "kill-orchestrator", 0,
		"kill -9 the orchestrator's process this long `AFTER` the first record reached a sink")
	cmd.Flags().IntVar(&cfg.Voters, "voters", votersDefault, "`NUMBER` of nodes that elect the orchestrator, 1 to 5")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		cfg.File = args[0]
		return cfg.watchdog.guard(cmd.Context(), cmd.ErrOrStderr(), func(ctx context.Context) error {
			return up(ctx, cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
		})
	})
	return cmd
}

// up runs the pipeline of a file to its end. Call it from the main goroutine: see MainWith.
func up(ctx context.Context, cfg runConfig, stdout, stderr io.Writer) error {
	switch {
	case cfg.Voters < 1 || cfg.Voters > votersMax:
		return exit.Errorf(exit.Usage, "--voters %d: choose 1 to %d", cfg.Voters, votersMax)
	case cfg.KillAfter < 0:
		return exit.Errorf(exit.Usage, "--kill-orchestrator %s: choose a time from 0 on", cfg.KillAfter)
	case isStream(cfg.File):
		return exit.Errorf(exit.Usage, "%s can be read once only, and each node reads the pipeline file: write it to a file", cfg.File)
	}
	f, err := loadSpec(cfg.File, cfg.Set, stderr)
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
	defer signalAtEnd(ctx, signals)()
	return withRun(cfg, f, supervisor.Plan(f, cfg.Voters), stdout, stderr, func(r *localRun) error {
		prints, typed := r.usesStdio()
		r.meter.bars = !prints && !typed // records on the terminal would be wiped with the bars
		r.meter.draw(r.con)
		defer r.con.Show("")
		if err := r.revise(func() error { return r.applyByFleet(r.fleet(exe), signals) }); err != nil {
			return err
		}
		r.meter.began = time.Now()
		r.meter.draw(r.con)
		return r.conclude(supervisor.Run(r.fleet(exe), signals))
	})
}

// fleet describes the processes of the run to the supervisor. They all run exe.
func (r *localRun) fleet(exe string) supervisor.Config {
	c := supervisor.Config{
		File: r.spec, Nodes: r.plan, Exe: exe, Env: withoutFlags(os.Environ(), newStart(nil).Flags()), FirstArgs: httpArgs(r.cfg.HTTP),
		Secret: hex.EncodeToString(r.secret), Socket: r.socket, DataDir: r.cfg.DataDir, Stdout: r.stdout, Console: r.con,
		KillAfter: r.cfg.KillAfter, Look: r.look,
		Args: []string{"--file", r.cfg.File, "--memory", r.cfg.Memory.String(), "--voters", strconv.Itoa(r.cfg.Voters), "--log-level", r.cfg.LogLevel.String()},
	}
	if logsJSON(r.con) {
		c.Args = append(c.Args, "--log-format", "json")
	}
	for _, name := range slices.Sorted(maps.Keys(r.cfg.Set)) {
		c.Args = append(c.Args, "--set", name+"="+r.cfg.Set[name])
	}
	if r.cfg.Submit != "" {
		c.Task = r.runJob
	}
	return c
}
