package cli

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"weir/node/api"
	"weir/node/spec"
	"weir/topology"
)

// pipeConfig is what `pipe` was asked to do.
type pipeConfig struct {
	Commands  []string
	Procs     int // of each command at once
	Ordered   bool
	RecordMax byteSize
	Memory    byteSize
	LogLevel  slog.Level
}

// pipeName is the pipeline that `pipe` makes, and its one node.
const pipeName = "pipe"

// recordMaxDefault is the most a line may hold, in bytes.
const recordMaxDefault byteSize = 1 << 20

// procsMax is the most processes of a command at once: as many as a file may ask for (spec).
const procsMax = 4096

func newPipe() *cobra.Command {
	cfg := pipeConfig{
		Procs: runtime.NumCPU(), RecordMax: recordMaxDefault, Memory: memoryDefault, LogLevel: slog.LevelWarn,
	}
	cmd := &cobra.Command{
		Use:   "pipe 'CMD' ['CMD' ...]",
		Short: "Run stdin through programs to stdout, several processes of each at once",
		Long: `pipe reads lines from stdin, runs them through each command in turn, and writes what the last one
prints to stdout. Each command is run by sh -c for a block of lines, in several processes at once. So
blocks may change places, but the lines of a block stay together. With --ordered no block does. A command
must treat each line alone, as grep, sed, cut, tr and awk do and sort does not.`,
		Example: `  weir pipe 'grep -v ^#' 'tr a-z A-Z' <hosts`,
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
	flags.BoolVar(&cfg.Ordered, "ordered", false, "write what comes of the lines in the order of stdin")
	flags.Var(&cfg.RecordMax, "record-max", "how long a line may be")
	flags.Var(&cfg.Memory, "memory", "how much may be in flight")
	addLogLevel(cmd, &cfg.LogLevel)
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		cfg.Commands = args
		if cfg.Procs < 1 || cfg.Procs > procsMax {
			return &exitError{exitUsage, fmt.Errorf("-j %d: choose 1 to %d", cfg.Procs, procsMax)}
		}
		f, err := pipeFile(cfg)
		if err != nil {
			return &exitError{exitConfig, err}
		}
		log := slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: cfg.LogLevel})
		return (&here{file: f, memory: cfg.Memory, log: log, show: func(api.Status) {}}).run(cmd)
	})
	return cmd
}

// pipeFile is the pipeline file that the commands stand for.
func pipeFile(cfg pipeConfig) (*spec.File, error) {
	f := &spec.File{
		Pipeline: topology.Pipeline{Name: pipeName, RecordMax: int(min(cfg.RecordMax, math.MaxInt))},
		Roles:    map[string]spec.Role{"stdin": {Tap: &spec.Tap{Stdin: true}}},
	}
	graph := topology.New().From("stdin")
	for _, cmd := range cfg.Commands {
		name := roleName(cmd, f.Roles)
		f.Roles[name] = spec.Role{Sh: cmd, Procs: cfg.Procs}
		graph.To(name)
	}
	f.Roles["stdout"] = spec.Role{Sink: &spec.Sink{Stdout: true}, Order: cfg.Ordered}
	var err error
	if f.Pipeline.Graph, err = graph.To("stdout").Graph(); err != nil {
		return nil, err
	}
	if f.Dir, err = os.Getwd(); err != nil {
		return nil, fmt.Errorf("find the current directory: %w", err)
	}
	return f, f.Resolve()
}

// roleName names a command's role for its program, as far as a role may be called that and no
// other is.
func roleName(cmd string, taken map[string]spec.Role) string {
	first, _, _ := strings.Cut(strings.TrimSpace(cmd), " ")
	base := filepath.Base(first)
	if topology.CheckName(base) != nil || base == "stdout" {
		base = "command"
	}
	name := base
	for i := 2; ; i++ {
		if _, ok := taken[name]; !ok {
			return name
		}
		name = fmt.Sprintf("%s-%d", base, i)
	}
}
