// Package simcmd implements "weir sim": it chooses a scenario and a pipeline from the command line, runs them with
// package sim, and reports the results. Programs that use weir do not need this package.
package simcmd

import (
	"cmp"
	"context"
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

	"weir/internal/base/exact"
	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/specfile"
	"weir/node"
	"weir/sim"
	"weir/sim/internal/simmodel"
)

const (
	// failedSeedReruns is how many more times a failed seed is run. The seed does not control Go's scheduler, so some
	// failures are intermittent.
	failedSeedReruns = 4
	// maxRerunSeeds is how many of the failed seeds are rerun.
	maxRerunSeeds = 3
	// maxSimSeeds bounds the range of --seeds. For comparison, about ten thousand seeds can run overnight.
	maxSimSeeds = 1_000_000
	// simGCPercent is GOGC during a simulation. Runs are short and produce little garbage, and this value was measured to
	// take 20% less time than 100.
	simGCPercent = 400
	// simMemoryLimit is the default GOMEMLIMIT during a simulation, in bytes. Hundreds of nodes reach it.
	simMemoryLimit = 6 << 30
	// scenarioReadLimit is the maximum size of a scenario file in bytes, plus one so that an oversized file is detected.
	scenarioReadLimit = 64<<10 + 1
)

// Shared holds what the command has in common with weir's other subcommands. Package cli provides it.
type Shared struct {
	Funcs    node.Funcs        // the Go functions that a pipeline file may name
	Set      map[string]string // the values of the pipeline file's variables, from --set
	LogLevel slog.Level        // from --log-level

	NewLogHandler func(stderr io.Writer, level slog.Level) slog.Handler
	// ReportProblems prints the lint problems of a pipeline file, and fails if one of them is an error.
	ReportProblems func(stderr io.Writer, problems []plan.Problem) error
}

// config holds the flags and arguments of "weir sim", which runs a scenario, a script of faults, on a simulated
// cluster.
type config struct {
	Shared

	File     string // the pipeline file; if empty, the pipeline that the scenario declares is used
	Scenario string // the name of a built-in scenario, or the path of a scenario file
	Chaos    string // the level of random faults: low, medium or high
	Seeds    seedRange
	Nodes    int
	Stateful bool // generate a random stateful pipeline from each seed
	WhatIf   bool // simulate each single failure, and print its cost
	Check    bool // run the seed twice, and compare the runs
	Shrink   bool // reduce a failing scenario to the faults that matter
	Realtime bool
	Print    bool // print the scenario instead of running it
	JSON     bool

	SchedulerSeeds seedRange // the interleavings to run for a seed; only weir-sim can choose them

	HTML, History string    // files to write; empty means none
	Inputs        []string  // files of sample input for the taps, each in the form [TAP=]FILE
	AnyInput      bool      // imitate the file's taps and sinks even if there is no sample input; set by --what-if
	Programs      bool      // also run the pipeline's real programs
	Problems      io.Writer // receives the pipeline file's lint problems; nil discards them
}

// runCount returns how many runs the ranges of seeds ask for.
func (cfg config) runCount() uint64 { return cfg.Seeds.count() * cfg.SchedulerSeeds.count() }

// New returns "weir sim", the front end of package sim. A simulation runs real nodes in virtual time, injects
// faults, and checks weir's guarantees. It has three inputs:
//
//   - A sim.Shape says what to simulate: the pipeline and the number of nodes.
//   - A scenario says which faults happen.
//   - A seed determines all random choices.
//
// The command reads shared when it runs, so the caller may bind flags to its fields.
func New(shared *Shared) *cobra.Command {
	shared.LogLevel = slog.LevelError + 1 // The nodes' log is off by default.
	cfg := config{Seeds: seedRange{1, 1}}
	var seed, schedulerSeed uint64
	var list bool
	cmd := &cobra.Command{
		Use:   "sim [FILE]",
		Short: "Inject faults into a simulated cluster and check the guarantees",
		Long: `sim runs real nodes in one process, on a simulated network and in virtual time. It injects faults, then checks that
no record was lost and that the other guarantees held. It exits 1 if one was violated.

With FILE it runs that pipeline's steps on the input of its tests, or on --input, and compares the sinks with those of
an undisturbed run. Taps and sinks are modelled. Without input, all work is synthetic. The seed determines the load,
the faults and the fate of each packet, but not Go's scheduler, so a failing seed is run again and reported as
"fails k of K". In weir-sim, which "make sim-exact" builds, a seed replays exactly.
A scenario has one step per line, such as "at 20s kill leader for 5s"; --print shows it.`,
		Example: "  weir sim\n  weir sim --list\n  weir sim examples/gosrc/weir.yaml --chaos medium --seeds 1..20",
		Args:    cobra.MaximumNArgs(1),
	}
	flags := cmd.Flags()
	flags.StringVar(&cfg.Scenario, "scenario", "", "the faults to inject: a `NAME` from --list, or a file (default "+sim.DefaultScenario+")")
	flags.StringVar(&cfg.Chaos, "chaos", "", "generate random faults from the seed; `LEVEL` is low, medium or high")
	flags.BoolVar(&cfg.Stateful, "stateful", false, "generate a pipeline of real windows, dedupe and aggregates from the seed")
	flags.Uint64Var(&seed, "seed", 1, "the `NUMBER` that seeds all random choices")
	flags.Var(&cfg.Seeds, "seeds", "run all seeds of the range `A..B`")
	flags.Uint64Var(&schedulerSeed, "scheduler-seed", 0, "in weir-sim, the `NUMBER` that selects another interleaving of the same seed")
	flags.Var(&cfg.SchedulerSeeds, "scheduler-seeds", "in weir-sim, run one seed with all scheduler seeds of the range `A..B`")
	flags.BoolVar(&cfg.Shrink, "shrink", false, "print a scenario with the fewest faults that violate the same guarantee")
	flags.IntVar(&cfg.Nodes, "nodes", 0, "`NUMBER` of nodes (default the scenario's)")
	flags.BoolVar(&list, "list", false, "list the built-in scenarios")
	flags.BoolVar(&cfg.Print, "print", false, "print the scenario's text and do not run it")
	flags.BoolVar(&cfg.Check, "check", false, "run it twice and report where the runs first differ")
	flags.BoolVar(&cfg.Realtime, "realtime", false, "run in real time")
	flags.BoolVar(&cfg.JSON, "json", false, "print the statistics as one JSON object, the last line of stdout")
	addOutputFlags(cmd, &cfg)
	addInputFlags(cmd, &cfg)
	addWhatIfFlag(cmd, &cfg)
	cmd.MarkFlagsMutuallyExclusive("scenario", "chaos")
	cmd.MarkFlagsMutuallyExclusive("stateful", "what-if")
	cmd.MarkFlagsMutuallyExclusive("seed", "seeds")
	cmd.MarkFlagsMutuallyExclusive("check", "seeds")
	for _, other := range []string{"scheduler-seed", "seeds", "check", "what-if"} {
		cmd.MarkFlagsMutuallyExclusive("scheduler-seeds", other)
	}
	for _, other := range []string{"seeds", "scheduler-seeds", "check", "what-if", "list", "print", "json", "html", "history"} {
		cmd.MarkFlagsMutuallyExclusive("shrink", other)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if list {
			return listScenarios(cmd.OutOrStdout())
		}
		cfg.Shared = *shared
		cfg.File = strings.Join(args, "")
		if _, err := os.Stat(cfg.File); err != nil && isBuiltinScenario(cfg.File) {
			return exitcode.Errorf(exitcode.Usage, "%s is a scenario, not a pipeline file: use weir sim --scenario %[1]s", cfg.File)
		}
		cfg.Problems = cmd.ErrOrStderr()
		if err := checkOutputPaths(cfg); err != nil {
			return err
		}
		if flags.Changed("seed") {
			cfg.Seeds = seedRange{seed, seed}
		}
		if flags.Changed("scheduler-seed") {
			cfg.SchedulerSeeds = seedRange{schedulerSeed, schedulerSeed}
		}
		if err := checkExactFlags(cfg); err != nil {
			return err
		}
		if cfg.WhatIf {
			return runWhatIf(cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
		}
		return runSimulation(cmd.Context(), cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
	}
	return cmd
}

// FlagCompletions returns the words with which a shell completes the values of flags, by flag.
func FlagCompletions() map[string][]string {
	return map[string][]string{
		"scenario": scenarioNames(),
		"chaos":    {string(sim.LevelLow), string(sim.LevelMedium), string(sim.LevelHigh)},
	}
}

// runSimulation runs the scenario once for each seed or scheduler seed, in sequence, and prints the report.
func runSimulation(ctx context.Context, cfg config, stdout, stderr io.Writer) error {
	shape, err := clusterShape(cfg)
	if err != nil {
		return err
	}
	if cfg.Print {
		_, text, err := loadScenarioText(cfg, cfg.Seeds.first, shape)
		if err == nil {
			_, err = io.WriteString(stdout, text)
		}
		return err
	}
	debug.SetGCPercent(simGCPercent)
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(min(simMemoryLimit, debug.SetMemoryLimit(-1))) // A cgroup's limit may be lower.
	}
	useHugePages()
	if !cfg.Realtime {
		// Nodes in virtual time constantly wait for each other. Switching goroutines on one processor is cheaper than using a
		// second one (measured: 2.0 s, against 3.1 s with two).
		runtime.GOMAXPROCS(1)
	}
	// The roles either run the pipeline file's real steps, in which case shape.Real is set, or are stubs that pass on
	// numbered records. shape.About describes that for the user, and the report shows it.
	report := &reporter{cfg: cfg, w: stdout, console: terminal.NewConsole(stderr), realRoles: shape.Real != nil}
	report.summary.Model = shape.About
	report.schedulerSeed = cfg.SchedulerSeeds.first
	seed := cfg.Seeds.first
	s, err := loadScenario(cfg, seed, shape)
	if err != nil {
		return err
	}
	switch {
	case cfg.Shrink:
		announceCalls(stderr, &s, simmodel.ShrinkAttempts+maxShrinkRuns)
		return report.shrinkScenario(ctx, s, shape, func(s sim.Scenario) *sim.Result { return report.runSeed(s, seed) })
	case cfg.Check:
		announceCalls(stderr, &s, 2)
		return report.runTwice(s, seed)
	}
	announceCalls(stderr, &s, cfg.runCount())
	return report.runAll(shape)
}

// runTwice implements --check.
func (r *reporter) runTwice(s sim.Scenario, seed uint64) error {
	first := r.runSeed(s, seed)
	r.saveRun(s, first)
	if exact.IsBusy() {
		return errStuck
	}
	second := r.runSeed(s, seed)
	if first.Held() { // A violation is always saved, even if only the second run has one.
		r.saveRun(s, second)
	}
	return r.files.finalError(r.compareRuns(first, second)) // an error in saving a run takes precedence
}

// runAll runs the range of seeds or scheduler seeds, and prints the summary. shape is that of the first seed.
func (r *reporter) runAll(shape sim.Shape) (err error) {
	for i := range r.cfg.runCount() {
		if exact.IsBusy() {
			return errStuck
		}
		// At most one of the two ranges has several seeds.
		seed := r.cfg.Seeds.first + i%r.cfg.Seeds.count()
		r.schedulerSeed = r.cfg.SchedulerSeeds.first + i%r.cfg.SchedulerSeeds.count()
		if r.cfg.Stateful && seed != r.cfg.Seeds.first {
			if shape, err = statefulShape(r.cfg, seed); err != nil {
				return err
			}
		}
		s, err := loadScenario(r.cfg, seed, shape)
		if err != nil {
			return err
		}
		if err := r.addSeed(s, func() *sim.Result { return r.runSeed(s, seed) }); err != nil {
			return err
		}
	}
	return r.files.finalError(r.writeFinalReport())
}

// clusterShape returns the shape to simulate for the first seed. It comes from --stateful or from the pipeline file.
// Without either, only the number of nodes is set, and the scenario supplies the pipeline.
func clusterShape(cfg config) (sim.Shape, error) {
	if cfg.Nodes < 0 {
		return sim.Shape{}, exitcode.Errorf(exitcode.Usage, "--nodes %d: choose a number above 0", cfg.Nodes)
	}
	if cfg.Stateful {
		return statefulShape(cfg, cfg.Seeds.first)
	}
	shape := sim.Shape{}
	if cfg.File != "" {
		f, err := specfile.Load(cfg.File, cfg.Set)
		if err != nil {
			return shape, exitcode.Wrap(exitcode.Config, err)
		}
		if err := cfg.ReportProblems(cmp.Or(cfg.Problems, io.Discard), plan.CheckFile((*pipefile.File)(f))); err != nil {
			return shape, err
		}
		if shape, err = shapeForScenario(cfg, f); err != nil {
			return shape, err
		}
	} else if flags := cfg.inputArgs(); len(flags) > 0 {
		return shape, exitcode.Errorf(exitcode.Usage, "%s needs a pipeline file, as in weir sim weir.yaml --input sample.log", flags[0])
	}
	shape.Nodes = cfg.Nodes
	return shape, nil
}

// shapeForScenario returns the shape that simulates the pipeline file f. The file's real steps run if there is sample
// input for them. The exception is a scenario with a "schedule" statement, which starts the pipeline repeatedly, as
// cron would. It needs stubs for all roles.
func shapeForScenario(cfg config, f *specfile.File) (sim.Shape, error) {
	_, text, _ := loadScenarioText(cfg, cfg.Seeds.first, sim.Shape{}) // loadScenario reports any error later.
	if !sim.Schedules(text) {                                         // The scenario has no "schedule" statement.
		shape, err := shapeFromFile(cfg, f)
		if f.Pipeline.Schedule.Reads() { // The pipeline file has its own cron schedule for reading new input, which is ignored.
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

// loadScenario returns the parsed scenario for a seed.
func loadScenario(cfg config, seed uint64, shape sim.Shape) (sim.Scenario, error) {
	name, text, err := loadScenarioText(cfg, seed, shape)
	if err != nil {
		return sim.Scenario{}, err
	}
	s, err := sim.ParseScenario(name, text, shape)
	if err != nil {
		code := exitcode.Config
		if !strings.Contains(name, "/") && cfg.Nodes > 0 { // A name without a slash is taken for a built-in scenario. Those are valid, so blame --nodes.
			code = exitcode.Usage
		}
		return s, exitcode.Wrap(code, err)
	}
	return s, nil
}

// loadScenarioText returns the name and text of the scenario, which is generated from the seed (--chaos), built in, or
// read from a file. The first two kinds are adapted to shape. A file is assumed to be written for it.
func loadScenarioText(cfg config, seed uint64, shape sim.Shape) (name, text string, err error) {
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
		return name, sim.Fit(text, shape), nil // Fit replaces the role names in the text with the roles of shape.
	}
	f, openErr := os.Open(name)
	switch {
	case openErr != nil && strings.ContainsAny(name, "./"):
		return "", "", exitcode.Errorf(exitcode.Usage, "read scenario: %w", openErr)
	case openErr != nil:
		return "", "", exitcode.Wrap(exitcode.Usage, err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, scenarioReadLimit))
	if err != nil {
		return "", "", exitcode.Errorf(exitcode.Usage, "read scenario: %w", err)
	}
	return name, string(b), nil
}

// seedRange is the pflag.Value of --seeds A..B. Both ends are inclusive.
type seedRange struct{ first, last uint64 }

func (r *seedRange) String() string {
	if r.first == r.last {
		return strconv.FormatUint(r.first, 10)
	}
	return fmt.Sprintf("%d..%d", r.first, r.last)
}

func (r *seedRange) count() uint64 { return r.last - r.first + 1 }

func (r *seedRange) Type() string { return "A..B" }

func (r *seedRange) Set(text string) error {
	a, b, _ := strings.Cut(text, "..")
	first, err1 := strconv.ParseUint(a, 10, 64)
	last, err2 := strconv.ParseUint(b, 10, 64)
	switch {
	case err1 != nil || err2 != nil || last < first:
		return errors.New("expected A..B, such as 1..50")
	case last-first >= maxSimSeeds:
		return fmt.Errorf("more than %d seeds", maxSimSeeds)
	}
	*r = seedRange{first, last}
	return nil
}

// scenarioNames lists the built-in scenarios that the simulator supports.
func scenarioNames() (names []string) {
	for _, s := range sim.Builtins() {
		if s.Lacks == "" { // Lacks is the reason why a scenario cannot be simulated.
			names = append(names, s.Name)
		}
	}
	return names
}

func isBuiltinScenario(name string) bool {
	_, err := sim.FindBuiltin(name)
	return err == nil
}

// listScenarios prints a table of the built-in scenarios that the simulator supports.
func listScenarios(w io.Writer) error {
	t := terminal.NewTable("SCENARIO", "WHAT HAPPENS")
	for _, s := range sim.Builtins() {
		if s.Lacks == "" {
			t.AddRow(s.Name, s.About)
		}
	}
	b := new(strings.Builder)
	t.Render(b, "")
	_, err := io.WriteString(w, b.String())
	return err
}
