package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/node"
	"weir/node/spec"
	"weir/sim"
)

const (
	// simRetries is how often a seed that failed is run again: Go's scheduler is not part of a
	// seed, so that some failures come only now and then.
	simRetries = 4
	// simRetriedMax is how many seeds that failed are run again.
	simRetriedMax = 3
	// simSeedsMax bounds a range of seeds: a night of them is some ten thousand.
	simSeedsMax = 1_000_000
	// simGC is the garbage collector's percentage: runs are short and their garbage small
	// (measured: a fifth of the time less than with 100).
	simGC = 400
	// simHeap is the memory at which the collector runs sooner than simGC says, in bytes. Hundreds of nodes reach it.
	simHeap = 6 << 30
	// simFileMax is the most a scenario's file may hold, in bytes, plus one that is too many.
	simFileMax = 64<<10 + 1
)

// simConfig is what `sim` was asked to do.
type simConfig struct {
	File     string // of a pipeline; "" = the scenario's own
	Scenario string
	Chaos    string
	Seeds    seedRange
	Nodes    int
	Stateful bool // Each seed draws a pipeline.
	WhatIf   bool
	Check    bool
	Realtime bool
	Print    bool
	JSON     bool
	LogLevel slog.Level

	HTML, History string   // files to write; "" = none
	Inputs        []string // [TAP=]FILE
	AnyInput      bool     // Taps and sinks keep their traits, even if there is no input for the steps.
	Programs      bool
	Set           settings
	Funcs         node.Funcs
	Problems      io.Writer // gets those of the file; nil = discard
}

func newSim(funcs node.Funcs) *cobra.Command {
	cfg := simConfig{Funcs: funcs, Seeds: seedRange{1, 1}, LogLevel: slog.LevelError + 1}
	var seed uint64
	var list bool
	cmd := &cobra.Command{
		Use:   "sim [FILE]",
		Short: "Inject faults into a simulated cluster and check the guarantees",
		Long: `sim runs real nodes in one process, on a simulated network and in virtual time. It injects faults, then checks that
no record was lost and that the other guarantees held. It exits 1 if one was violated.

With FILE it runs that pipeline's steps on the input of its tests, or on --input, and compares the sinks with those of
an undisturbed run. Taps and sinks are modelled. Without input, all work is synthetic. The seed determines the load,
the faults and the fate of each packet, but not Go's scheduler, so a failing seed is run again and reported as
"fails k of K". A scenario has one step per line, such as "at 20s kill orchestrator for 5s"; --print shows it.`,
		Example: "  weir sim\n  weir sim --list\n  weir sim examples/gosrc/weir.yaml --chaos medium --seeds 1..20",
		Args:    cobra.MaximumNArgs(1),

		ValidArgsFunction: completeFile,
	}
	flags := cmd.Flags()
	flags.StringVar(&cfg.Scenario, "scenario", "", "the faults to inject: a `NAME` from --list, or a file (default "+sim.DefaultScenario+")")
	flags.StringVar(&cfg.Chaos, "chaos", "", "generate random faults from the seed; `LEVEL` is low, medium or high")
	flags.BoolVar(&cfg.Stateful, "stateful", false, "draw a pipeline of real windows, dedupe and aggregates from the seed")
	flags.Uint64Var(&seed, "seed", 1, "the `NUMBER` that seeds all random choices")
	flags.Var(&cfg.Seeds, "seeds", "run all seeds of the range `A..B`")
	flags.IntVar(&cfg.Nodes, "nodes", 0, "`NUMBER` of nodes (default the scenario's)")
	flags.BoolVar(&list, "list", false, "list the built-in scenarios")
	flags.BoolVar(&cfg.Print, "print", false, "print the scenario's text and do not run it")
	flags.BoolVar(&cfg.Check, "check", false, "run it twice and say where the runs first differ")
	flags.BoolVar(&cfg.Realtime, "realtime", false, "run in real time")
	flags.BoolVar(&cfg.JSON, "json", false, "print the figures as one JSON object, the last line of stdout")
	addSimFiles(cmd, &cfg)
	addSimInput(cmd, &cfg)
	addWhatIf(cmd, &cfg)
	addLogLevel(cmd, &cfg.LogLevel)
	completeFlag(cmd, "scenario", scenarioNames()...)
	completeFlag(cmd, "chaos", string(sim.LevelLow), string(sim.LevelMedium), string(sim.LevelHigh))
	cmd.MarkFlagsMutuallyExclusive("scenario", "chaos")
	cmd.MarkFlagsMutuallyExclusive("stateful", "what-if")
	cmd.MarkFlagsMutuallyExclusive("seed", "seeds")
	cmd.MarkFlagsMutuallyExclusive("check", "seeds")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		if list {
			return listScenarios(cmd.OutOrStdout())
		}
		cfg.File = strings.Join(args, "")
		if _, err := os.Stat(cfg.File); err != nil && isBuiltinScenario(cfg.File) {
			return exitcode.Errorf(exitcode.Usage, "%s is a scenario, not a pipeline file: use weir sim --scenario %[1]s", cfg.File)
		}
		cfg.Problems = cmd.ErrOrStderr()
		if err := checkSimFiles(cfg); err != nil {
			return err
		}
		if flags.Changed("seed") {
			cfg.Seeds = seedRange{seed, seed}
		}
		if cfg.WhatIf {
			return whatIf(cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
		}
		return simulate(cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
	})
	return cmd
}

// simulate runs the seeds one after the other.
func simulate(cfg simConfig, stdout, stderr io.Writer) error {
	shape, err := simShape(cfg)
	if err != nil {
		return err
	}
	if cfg.Print {
		_, text, err := simText(cfg, cfg.Seeds.first, shape)
		if err == nil {
			_, err = io.WriteString(stdout, text)
		}
		return err
	}
	debug.SetGCPercent(simGC)
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(simHeap)
	}
	useHugePages()
	if !cfg.Realtime {
		// Nodes in virtual time wait for each other all the time: handing over within one
		// processor costs less than a second one gives (measured: 2.0 s, 3.1 s with two).
		runtime.GOMAXPROCS(1)
	}
	r := &simReport{cfg: cfg, w: stdout, con: terminal.NewConsole(stderr), real: shape.Real != nil}
	r.sum.Model = shape.About
	for seed := cfg.Seeds.first; ; seed++ {
		s, err := simScenario(cfg, seed, shape)
		if err != nil {
			return err
		}
		run := func() *sim.Result { return r.runSeed(s, seed) }
		if cfg.Check {
			first, second := run(), run()
			r.save(s, first)
			if first.Held() {
				r.save(s, second)
			}
			return r.saved.outcome(r.twice(first, second))
		}
		if err := r.add(s, run); err != nil {
			return err
		}
		if seed == cfg.Seeds.last {
			return r.saved.outcome(r.finish())
		}
		if cfg.Stateful {
			if shape, err = statefulShape(cfg, seed+1); err != nil {
				return err
			}
		}
	}
}

// simShape is the cluster of the pipeline file, if there is one.
func simShape(cfg simConfig) (sim.Shape, error) {
	if cfg.Nodes < 0 {
		return sim.Shape{}, exitcode.Errorf(exitcode.Usage, "--nodes %d: choose a number above 0", cfg.Nodes)
	}
	if cfg.Stateful {
		return statefulShape(cfg, cfg.Seeds.first)
	}
	shape := sim.Shape{}
	if cfg.File != "" {
		f, err := spec.Load(cfg.File, cfg.Set)
		if err != nil {
			return shape, exitcode.Wrap(exitcode.Config, err)
		}
		if err := tell(cmp.Or(cfg.Problems, io.Discard), plan.CheckFile((*pipefile.File)(f))); err != nil {
			return shape, err
		}
		if shape, err = scenarioShape(cfg, f); err != nil {
			return shape, err
		}
	} else if words := cfg.inputWords(); len(words) > 0 {
		return shape, exitcode.Errorf(exitcode.Usage, "%s needs a pipeline file, as in weir sim weir.yaml --input sample.log", words[0])
	}
	shape.Nodes = cfg.Nodes
	return shape, nil
}

// scenarioShape is fileShape, but with synthetic work if the scenario has a schedule.
func scenarioShape(cfg simConfig, f *spec.File) (sim.Shape, error) {
	_, text, _ := simText(cfg, cfg.Seeds.first, sim.Shape{}) // simScenario reports an error.
	if !sim.Schedules(text) {
		shape, err := fileShape(cfg, f)
		if f.Pipeline.Schedule.Reads() {
			shape.About = append(shape.About, "not modelled: the schedule, since this is one run; --scenario schedule makes many")
		}
		return shape, err
	}
	if len(cfg.Inputs) > 0 || cfg.Programs || cfg.WhatIf {
		return sim.Shape{}, exitcode.Errorf(exitcode.Usage, "a scenario with a schedule has synthetic work: leave out --input, --programs and --what-if")
	}
	shape := sim.ShapeOf(f)
	shape.About = []string{"modelled: all roles, on numbered records and the scenario's schedule"}
	return shape, nil
}

// simScenario reads the scenario of a seed.
func simScenario(cfg simConfig, seed uint64, shape sim.Shape) (sim.Scenario, error) {
	name, text, err := simText(cfg, seed, shape)
	if err != nil {
		return sim.Scenario{}, err
	}
	s, err := sim.ParseScenario(name, text, shape)
	if err != nil {
		code := exitcode.Config
		if !strings.Contains(name, "/") && cfg.Nodes > 0 { // a built-in one is right, but not for so many
			code = exitcode.Usage
		}
		return s, exitcode.Wrap(code, err)
	}
	return s, nil
}

// simText finds the text of the scenario: drawn, built in, or in a file. Only the last was written for the graph of shape.
func simText(cfg simConfig, seed uint64, shape sim.Shape) (name, text string, err error) {
	if cfg.Chaos != "" {
		text, err = sim.ChaosFor(sim.Level(cfg.Chaos), seed, shape)
		if err != nil {
			return "", "", exitcode.Wrap(exitcode.Usage, err)
		}
		return "chaos " + cfg.Chaos, text, nil
	}
	name = cmp.Or(cfg.Scenario, sim.DefaultScenario)
	text, err = sim.FindBuiltin(name)
	if err == nil {
		return name, sim.Fit(text, shape), nil
	}
	f, openErr := os.Open(name)
	switch {
	case openErr != nil && strings.ContainsAny(name, "./"):
		return "", "", exitcode.Errorf(exitcode.Usage, "read scenario: %w", openErr)
	case openErr != nil:
		return "", "", exitcode.Wrap(exitcode.Usage, err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, simFileMax))
	if err != nil {
		return "", "", exitcode.Errorf(exitcode.Usage, "read scenario: %w", err)
	}
	return name, string(b), nil
}

// seedRange is the value of --seeds: A..B, both run.
type seedRange struct{ first, last uint64 }

func (r *seedRange) String() string {
	if r.first == r.last {
		return strconv.FormatUint(r.first, 10)
	}
	return fmt.Sprintf("%d..%d", r.first, r.last)
}

func (r *seedRange) Type() string { return "A..B" }

func (r *seedRange) Set(text string) error {
	a, b, _ := strings.Cut(text, "..")
	first, err1 := strconv.ParseUint(a, 10, 64)
	last, err2 := strconv.ParseUint(b, 10, 64)
	switch {
	case err1 != nil || err2 != nil || last < first:
		return errors.New("want A..B, as 1..50")
	case last-first >= simSeedsMax:
		return fmt.Errorf("more than %d seeds", simSeedsMax)
	}
	*r = seedRange{first, last}
	return nil
}

// scenarioNames are those that can run.
func scenarioNames() (names []string) {
	for _, s := range sim.Builtins() {
		if s.Lacks == "" {
			names = append(names, s.Name)
		}
	}
	return names
}

func isBuiltinScenario(name string) bool {
	_, err := sim.FindBuiltin(name)
	return err == nil
}

// listScenarios lists what --scenario takes.
func listScenarios(w io.Writer) error {
	t := terminal.NewTable("SCENARIO", "WHAT HAPPENS")
	for _, s := range sim.Builtins() {
		if s.Lacks == "" {
			t.AddRow(s.Name, s.About)
		}
	}
	_, err := io.WriteString(w, listText(t, "scenarios"))
	return err
}
