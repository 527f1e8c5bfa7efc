package cli

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/assemble"
	"weir/internal/base/bytesize"
	"weir/internal/base/glob"
	"weir/internal/base/platform"
	"weir/internal/base/shellcmd"
	"weir/internal/base/terminal"
	"weir/internal/connector/kinds"
	"weir/internal/connector/store"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/pipe"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// mapReduceName is the name of the pipeline that "weir mapreduce" generates, and of its first node.
const mapReduceName = "mapreduce"

const (
	// blocksPerWorker is how many blocks of a small input each worker gets, so that all finish at about the same time.
	blocksPerWorker = 8
	// maxMapBlockBytes is the largest block of input lines. A map command is started once for each block.
	maxMapBlockBytes = 1 << 20
	// maxReducers limits the reducers among which keys are partitioned. Each reducer is a node, and nodes take time to
	// discover each other.
	maxReducers = 8
	// maxListedFailures is how many failed records are printed. All are counted.
	maxListedFailures = 100
	// maxFailedLineWidth is how many characters of a failed record are printed.
	maxFailedLineWidth = 200
	// minNodeMemory is the smallest memory budget of a node, in bytes.
	minNodeMemory = 1 << 20
	// deadLetterRole names the sink that receives the records that a map command could not process.
	deadLetterRole = "failures"
)

// mapReduceConfig holds the flags and arguments of "weir mapreduce".
type mapReduceConfig struct {
	remoteFlags   // --join and --on, which run the pipeline on other machines, and --file, which ships files to them
	Maps          []string
	Reduce        string
	Key           string   // empty means a single reducer
	Sep           string   // the field separator for Key; empty means blanks
	Files         []string // empty means stdin
	Workers       int      // concurrent processes per map command, and the number of reducers if Key is set
	Ordered       bool
	AllowFailures bool
	RecordMax     bytesize.Bytes
	Memory        bytesize.Bytes
	LogLevel      slog.Level

	procs int // processes per map command on each node: Workers, or 0 for one per CPU in a remote run without -j
}

// isPassThrough reports whether stdin goes straight to a single reducer, so that it need not be split into lines.
func (cfg mapReduceConfig) isPassThrough() bool {
	return len(cfg.Files) == 0 && len(cfg.Maps) == 0 && cfg.Key == ""
}

// newMapReduceCommand returns "weir mapreduce". The command is a front end: it generates an ordinary pipeline,
//
//	input -> map-1 -> ... -> map-N -> reduce -> output
//
// and runs it in this process or on a cluster. The map roles process blocks of lines in parallel, and the reduce role
// has `mode: whole`, so that its command runs once over its entire input.
func newMapReduceCommand() *cobra.Command {
	cfg := mapReduceConfig{
		Workers: platform.AvailableCPUs(), RecordMax: defaultMaxRecordBytes, Memory: defaultNodeMemory, LogLevel: slog.LevelWarn,
	}
	cmd := &cobra.Command{
		Use:   "mapreduce --map 'CMD' --reduce 'CMD' [FILE ...]",
		Short: "Map lines through commands in parallel, then reduce them with another",
		Long: `mapreduce reads lines from the files, in the order given, or from stdin, and passes them through each --map command
in turn. A map command runs under sh -c, in parallel on blocks of lines, so it must treat each line independently.
The --reduce command then runs once over the output of the last map, which arrives in any order unless you give
--ordered. Its output goes to stdout unchanged.

With --key, lines are divided by key among as many reducers as workers, up to 8. The key is field:2,
json:user.id or line. Fields are separated by whitespace, or by --sep. The outputs of reducers are not interleaved.

If a map fails on a line three times, the line is skipped. Skipped lines are listed on stderr with the reason, and
the exit code is 1.`,
		Example: `  weir mapreduce --map 'grep -oE "[[:alpha:]]+"' --reduce 'sort | uniq -c' *.txt`,
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&cfg.Maps, "map", nil, "run blocks of lines through `CMD`; may be given several times")
	flags.StringVar(&cfg.Reduce, "reduce", "", "run `CMD` once over the output of the maps")
	flags.StringVar(&cfg.Key, "key", "", "divide the lines among several reducers by `KEY`")
	flags.StringVar(&cfg.Sep, "sep", "", "the separator of fields for --key field:N, a `TEXT` such as , or \\t (default: whitespace)")
	flags.BoolVar(&cfg.Ordered, "ordered", false, "give the reducer the mapped lines in input order")
	flags.IntVarP(&cfg.Workers, "workers", "j", cfg.Workers, "run `NUMBER` processes of each map concurrently, and with --key as many reducers, up to 8")
	flags.BoolVar(&cfg.AllowFailures, "allow-failures", false, "exit 0 even if lines have failed")
	cfg.addRemoteFlags(flags)
	cfg.addShipFlag(flags)
	flags.Var(&cfg.RecordMax, "record-max", "the maximum line length")
	flags.Var(&cfg.Memory, "memory", "the maximum memory for records in flight")
	addLogFlags(cmd, &cfg.LogLevel)
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		cfg.Files = args
		switch {
		case cfg.Reduce == "":
			return exitcode.Errorf(exitcode.Usage, "mapreduce needs --reduce: to run only maps, use weir pipe")
		case cfg.Ordered && cfg.Key != "":
			return exitcode.Errorf(exitcode.Usage, "--ordered and --key: several reducers have no common order, so remove one of them")
		case cfg.Sep != "" && !strings.HasPrefix(cfg.Key, "field:"):
			return exitcode.Errorf(exitcode.Usage, "--sep requires --key field:N")
		case strings.Contains(cfg.Sep, "\n"):
			return exitcode.Errorf(exitcode.Usage, "--sep must be the text between two fields of a line, such as , or \\t")
		case cfg.Workers < 1 || cfg.Workers > maxProcs:
			return exitcode.Errorf(exitcode.Usage, "-j %d: choose 1 to %d", cfg.Workers, maxProcs)
		}
		// Without --join or --on, the run is local. A remote run leaves the number of processes to each node, unless -j is set.
		if cfg.remoteFlagName() == "" || flags.Changed("workers") {
			cfg.procs = cfg.Workers
		}
		f, err := buildMapReducePipeline(cfg)
		if err != nil {
			return exitcode.Wrap(exitcode.Config, err)
		}
		return runMapReduce(cmd, cfg, f)
	})
	return cmd
}

// runMapReduce runs the generated pipeline f, shows a progress line if stderr is a terminal, and finally lists the
// records that failed.
func runMapReduce(cmd *cobra.Command, cfg mapReduceConfig, f *pipefile.File) error {
	console, startedAt := terminal.NewConsole(cmd.ErrOrStderr()), time.Now()
	var failed failureList
	output := pipe.NewConcatSink()
	// Hasty makes Ctrl-C abort without waiting for the records in flight. Their results would be partial, and so useless.
	runCfg := run.Config{Hasty: true}
	runCfg.Node = node.Config{Memory: int64(cfg.Memory), Log: slog.New(newLogHandler(console, cfg.LogLevel))}
	// The run mode tells the planner how the pipeline is run. This one is for a remote run. In Place it says where the roles
	// run. Together declares that the sink keeps each reducer's output contiguous, and Spread asks for input blocks that are
	// small enough for every worker of the cluster to get some.
	mode := plan.RunMode{Place: plan.RemoteCluster, Machine: assemble.ThisMachine(), Together: true, Spread: true}
	// A local run has one node for each reducer, all in this process, and they share the memory limit. With several nodes it
	// must be planned like a pipeline on a cluster, which Place calls LongRunning. Prune lets roles omit fields that no later
	// step reads.
	if cfg.remoteFlagName() == "" {
		runCfg.Node.Secret, runCfg.Node.Memory = newSecret(), max(runCfg.Node.Memory/int64(f.Roles["reduce"].Nodes), minNodeMemory)
		mode = plan.RunMode{Place: plan.LongRunning, Machine: mode.Machine, Together: true, Memory: runCfg.Node.Memory, Prune: true}
	}
	runCfg.Plan = plan.New(f, mode)
	// Adapt is called for each role before it starts. It replaces the generated pipeline's placeholder tap and sinks.
	runCfg.Adapt = func(name string, role *node.Role) {
		switch {
		case name == "input" && cfg.isPassThrough():
			// Forward raw chunks of stdin. BuildForFraming would bring back a tap that splits lines or blocks, so clear it.
			role.Tap, role.BuildForFraming = pipe.NewChunkTap(os.Stdin, cmp.Or(f.Pipeline.RecordMax, int(defaultMaxRecordBytes))), nil
		case name == "output":
			role.Sink = output
		case name == deadLetterRole:
			role.Sink = store.DeadLetterSink(failed.add)
		}
	}
	var total int64
	if console.Live { // stderr is a terminal, so progress is shown, which needs the size of the input.
		total = kinds.InputSize(f.Roles["input"].Tap)
	}
	var shownAt time.Time
	var missing []api.Missing // keys that had no value in most lines, which suggests a misspelled --key
	// Look is the callback for each poll of the run's status. It updates the progress line.
	runCfg.Look = func(st api.Status) error {
		p := runProgress{Pipeline: findPipeline(st, f.Pipeline.Name), Status: st, Nodes: len(st.Nodes), Took: time.Since(startedAt), Total: total}
		if p.State != "" { // State is empty once the pipeline has ended and the cluster has deleted it. Keep the last list then.
			missing = p.Missing
		}
		if console.Live && time.Since(shownAt) >= run.MaxPollInterval {
			shownAt = time.Now()
			p.PerSecond = float64(p.LinesIn) / p.Took.Seconds()
			console.SetProgress(p.formatLine(console.Columns() - 1))
		}
		return nil
	}
	warnUnsuitableMaps(cmd.ErrOrStderr(), cfg.Maps)
	ctx, stop := drainOnSignal(cmd.Context(), false, func() {}) // false: this process is not a child of "weir up"
	defer stop()
	err := cfg.withCluster(ctx, console, func(cluster *run.Cluster) error {
		if cluster == nil {
			return run.Run(ctx, runCfg, run.InProcess{})
		}
		// Fit is the callback that may adjust the pipeline to the cluster before it is submitted.
		cluster.Fit = cfg.checkReducers
		return run.Run(ctx, runCfg, *cluster)
	})
	console.SetProgress("")
	if err == nil {
		err = output.Flush()
	}
	warnMissingFields(cmd.ErrOrStderr(), missing)
	failed.write(cmd.ErrOrStderr())
	if err == nil && failed.total > 0 && !cfg.AllowFailures {
		return exitcode.Errorf(exitcode.Failed, "%s failed, so the result is incomplete: use --allow-failures to exit 0 anyway",
			formatPlural(uint64(failed.total), "record"))
	}
	return err
}

// checkReducers fails if -j explicitly requests more reducers than the cluster has nodes. Without -j, the run uses as
// many as there are.
func (cfg mapReduceConfig) checkReducers(p *topology.Pipeline, st api.Status) error {
	reduce, _ := p.Role("reduce")
	// In a remote run, procs is positive only if -j was given.
	if available := len(run.EligibleNodes(reduce, st)); cfg.procs > 0 && available < reduce.Nodes {
		return exitcode.Errorf(exitcode.Failed, "%s of the cluster may run commands, and -j %d with --key needs as many reducers: choose a lower -j",
			formatPlural(uint64(available), "node"), reduce.Nodes)
	}
	return nil
}

// warnUnsuitableMaps warns about each program in the map commands that would give a wrong result on separate blocks,
// because it does not treat lines independently or does not print lines.
func warnUnsuitableMaps(w io.Writer, maps []string) {
	for i, command := range maps {
		for _, c := range shellcmd.Commands(nil, command) {
			// Across means that the program's result depends on several lines. Concat means that its output is not lines.
			if c.Across || c.Concat {
				fmt.Fprintf(w, "weir: warning: --map %d runs %s on one block of lines at a time, but %s: move it to --reduce\n",
					i+1, terminal.Sanitize(c.Name), terminal.Sanitize(unsuitableMapReason(c)))
			}
		}
	}
}

// unsuitableMapReason explains why c cannot run on separate blocks.
func unsuitableMapReason(c shellcmd.Command) string {
	switch {
	case c.Concat:
		return "it does not print lines"
	case c.Doubt: // weir cannot prove that the program treats lines independently.
		return "it may need all lines (" + c.Why + ")"
	}
	return c.Why
}

// buildMapReducePipeline returns the pipeline file that is equivalent to the command line.
func buildMapReducePipeline(cfg mapReduceConfig) (*pipefile.File, error) {
	f := &pipefile.File{
		Pipeline: topology.Pipeline{Name: mapReduceName, RecordMax: int(min(cfg.RecordMax, math.MaxInt))},
		Roles: map[string]pipefile.Role{
			"input":  {Tap: &kinds.Tap{Stdin: true}},
			"reduce": {Sh: cfg.Reduce, Mode: topology.KindWhole, Order: cfg.Ordered || cfg.isPassThrough()},
			"output": {Sink: &kinds.Sink{Stdout: true}},
		},
	}
	var err error
	if f.Dir, err = os.Getwd(); err != nil {
		return nil, fmt.Errorf("find the current directory: %w", err)
	}
	if len(cfg.Files) > 0 {
		if f.Roles["input"], err = newInputFilesRole(cfg); err != nil {
			return nil, err
		}
	}
	last := "input"
	var edges []topology.Edge
	for i, command := range cfg.Maps {
		name := fmt.Sprintf("map-%d", i+1)
		f.Roles[name] = pipefile.Role{Sh: command, Procs: cfg.procs, Idempotent: new(true)}
		f.Roles[deadLetterRole] = pipefile.Role{Sink: &kinds.Sink{Discard: true}}
		edges = append(edges, topology.Edge{From: last, To: name}, topology.Edge{From: name, Port: topology.PortDead, To: deadLetterRole})
		last = name
	}
	toReduce := topology.Edge{From: last, To: "reduce"}
	f.Pipeline.Graph.Edges = append(edges, toReduce, topology.Edge{From: "reduce", To: "output"})
	if cfg.Key != "" {
		key, err := topology.ParseKey(cfg.Key)
		if err != nil {
			return nil, fmt.Errorf("--key: %w", err)
		}
		if key.Sep = strings.ReplaceAll(cfg.Sep, `\t`, "\t"); cfg.Sep == "tab" {
			key.Sep = "\t"
		}
		f.Pipeline.Keys = []topology.EdgeKey{{Edge: toReduce, Key: key}}
		// Local says that all reducers are in this process, so that replicating their state would protect nothing.
		f.Roles["reduce"] = pipefile.Role{Sh: cfg.Reduce, Mode: topology.KindWhole, Nodes: min(cfg.Workers, maxReducers), Local: cfg.remoteFlagName() == ""}
	}
	if cfg.remoteFlagName() != "" {
		f.Pipeline.Name, f.Files = run.UniquePipelineName(mapReduceName), cfg.Ship
	}
	// Resolve fills in each role's defaults, and validates the pipeline.
	if err := plan.Resolve(f); err != nil {
		return nil, err
	}
	return f, nil
}

// newInputFilesRole returns the tap that reads cfg.Files. Its blocks are as large as possible while still giving each
// worker blocksPerWorker of them.
func newInputFilesRole(cfg mapReduceConfig) (pipefile.Role, error) {
	t, size, seen := &kinds.Tap{}, int64(0), make(map[string]bool)
	for _, name := range cfg.Files {
		info, err := os.Stat(name)
		if err != nil {
			return pipefile.Role{}, err
		}
		if info.IsDir() {
			return pipefile.Role{}, fmt.Errorf("%s is a directory: name the files in it", name)
		}
		size += info.Size()
		if name, err = filepath.Abs(name); err != nil {
			return pipefile.Role{}, err
		}
		if seen[name] { // The tap would read it only once.
			return pipefile.Role{}, fmt.Errorf("%s is given twice: a file is read only once", name)
		}
		seen[name], t.Glob = true, append(t.Glob, glob.Quote(name))
	}
	return pipefile.Role{Tap: t, Block: int(min(size/(blocksPerWorker*int64(cfg.Workers)), maxMapBlockBytes))}, nil
}

// A failureList collects the records that a map command could not process. The zero value is an empty list.
type failureList struct {
	total  int
	listed []string // descriptions of the first maxListedFailures
}

// add counts a dead letter, and stores its description if the list is not full.
func (f *failureList) add(role, reason string, record []byte) {
	if f.total++; len(f.listed) < maxListedFailures {
		f.listed = append(f.listed, fmt.Sprintf("%s: %s: %s", role, reason, terminal.Truncate(string(record), maxFailedLineWidth)))
	}
}

// write prints the stored failures, and how many more there were.
func (f *failureList) write(w io.Writer) {
	for _, text := range f.listed {
		fmt.Fprintln(w, terminal.Sanitize(text))
	}
	if more := f.total - len(f.listed); more > 0 {
		fmt.Fprintf(w, "and %s more\n", formatCount(uint64(more)))
	}
}
