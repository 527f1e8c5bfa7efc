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
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/pipe"
	"weir/node"
	"weir/node/api"
	"weir/node/sink"
	"weir/node/tap"
	"weir/topology"
)

// mapReduceName is the pipeline that `mapreduce` makes, and its first node.
const mapReduceName = "mapreduce"

const (
	// blocksEach is how many blocks of a small input each worker gets, so that all end at about the same time.
	blocksEach = 8
	// blockMax is the largest block, in bytes. A process is started for each.
	blockMax = 1 << 20
	// reducersMax is how many reducers share the keys at most. Each is a node, and nodes take time to find each other.
	reducersMax = 8
	// failuresMax is how many failures are listed. All are counted.
	failuresMax = 100
	// failureShown is how much of a line that failed is shown, in characters.
	failureShown = 200
	// memoryLeast is the least memory of a node, in bytes.
	memoryLeast = 1 << 20
	// lettersRole is the sink that gets the records which the maps could not handle.
	lettersRole = "failures"
)

// mapReduceConfig is what `mapreduce` was asked to do.
type mapReduceConfig struct {
	joinConfig
	Maps          []string
	Reduce        string
	Key           string   // "": one reducer
	Sep           string   // between the fields of Key; "": blanks
	Files         []string // none: stdin
	Workers       int      // processes of each map at once, and reducers where there is a key
	Ordered       bool
	AllowFailures bool
	RecordMax     bytesize.Bytes
	Memory        bytesize.Bytes
	LogLevel      slog.Level

	procs int // of each map on each node; 0: one for each of its CPUs
}

// direct reports whether stdin goes to one reducer, and nothing on the way needs lines.
func (cfg mapReduceConfig) direct() bool {
	return len(cfg.Files) == 0 && len(cfg.Maps) == 0 && cfg.Key == ""
}

func newMapReduce() *cobra.Command {
	cfg := mapReduceConfig{
		Workers: platform.AvailableCPUs(), RecordMax: recordMaxDefault, Memory: memoryDefault, LogLevel: slog.LevelWarn,
	}
	cmd := &cobra.Command{
		Use:   "mapreduce --map 'CMD' --reduce 'CMD' [FILE ...]",
		Short: "Map lines through commands in parallel, then reduce them with another",
		Long: `mapreduce reads lines from the files, in the order given, or from stdin, and passes them through each --map command
in turn. A map command runs under sh -c, in parallel on blocks of lines, so it must treat each line independently.
The --reduce command then runs once over the output of the last map, which arrives in any order unless you give
--ordered. Its output goes to stdout unchanged.

With --key, lines are partitioned by key among as many reducers as workers, up to 8. The key is field:2,
json:user.id or line. Fields are separated by blanks, or by --sep. The outputs of reducers are not interleaved.

If a map fails on a line three times, the line is skipped. Skipped lines are listed on stderr with the reason, and
the exit code is 1.`,
		Example: `  weir mapreduce --map 'grep -oE "[[:alpha:]]+"' --reduce 'sort | uniq -c' *.txt`,
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&cfg.Maps, "map", nil, "run blocks of lines through `CMD`; may be given several times")
	flags.StringVar(&cfg.Reduce, "reduce", "", "run `CMD` once over all that the maps print")
	flags.StringVar(&cfg.Key, "key", "", "partition the lines among several reducers by `KEY`")
	flags.StringVar(&cfg.Sep, "sep", "", "the separator of fields for --key field:N, a `TEXT` such as , or \\t (default: blanks)")
	flags.BoolVar(&cfg.Ordered, "ordered", false, "give the reducer the mapped lines in input order")
	flags.IntVarP(&cfg.Workers, "workers", "j", cfg.Workers, "run `NUMBER` processes of each map at once, and with --key as many reducers")
	flags.BoolVar(&cfg.AllowFailures, "allow-failures", false, "exit 0 even if lines have failed")
	cfg.addJoin(flags)
	cfg.addShip(flags)
	flags.Var(&cfg.RecordMax, "record-max", "the longest line")
	flags.Var(&cfg.Memory, "memory", "the most memory for records in flight")
	addLogLevel(cmd, &cfg.LogLevel)
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		cfg.Files = args
		switch {
		case cfg.Reduce == "":
			return exitcode.Errorf(exitcode.Usage, "mapreduce needs --reduce: without one, weir pipe does the same")
		case cfg.Ordered && cfg.Key != "":
			return exitcode.Errorf(exitcode.Usage, "--ordered and --key: several reducers have no common order, so leave one of both out")
		case cfg.Sep != "" && !strings.HasPrefix(cfg.Key, "field:"):
			return exitcode.Errorf(exitcode.Usage, "--sep parts the fields of a key: give --key field:N with it")
		case strings.Contains(cfg.Sep, "\n"):
			return exitcode.Errorf(exitcode.Usage, "--sep must be the text between two fields of a line, such as , or \\t")
		case cfg.Workers < 1 || cfg.Workers > procsMax:
			return exitcode.Errorf(exitcode.Usage, "-j %d: choose 1 to %d", cfg.Workers, procsMax)
		}
		if cfg.elsewhere() == "" || flags.Changed("workers") {
			cfg.procs = cfg.Workers
		}
		f, err := mapReduceFile(cfg)
		if err != nil {
			return exitcode.Wrap(exitcode.Config, err)
		}
		return mapReduce(cmd, cfg, f)
	})
	return cmd
}

// mapReduce runs the pipeline, with a line of progress on a terminal, and lists what has failed.
func mapReduce(cmd *cobra.Command, cfg mapReduceConfig, f *pipefile.File) error {
	con, began := terminal.NewConsole(cmd.ErrOrStderr()), time.Now()
	var failed failures
	output := pipe.NewConcatSink()
	work := run.Config{Hasty: true}
	work.Node = node.Config{Memory: int64(cfg.Memory), Log: slog.New(logHandler(con, cfg.LogLevel))}
	way := plan.RunMode{Place: plan.RemoteCluster, Machine: assemble.ThisMachine(), Together: true, Spread: true}
	if cfg.elsewhere() == "" { // Each reducer is a node in this process.
		work.Node.Secret, work.Node.Memory = newSecret(), max(work.Node.Memory/int64(f.Roles["reduce"].Nodes), memoryLeast)
		way = plan.RunMode{Place: plan.LongRunning, Machine: way.Machine, Together: true, Memory: work.Node.Memory, Prune: true}
	}
	work.Plan = plan.New(f, way)
	work.Adapt = func(name string, role *node.Role) {
		switch {
		case name == "input" && cfg.direct():
			role.Tap, role.Cut = pipe.NewChunkTap(os.Stdin, cmp.Or(f.Pipeline.RecordMax, int(recordMaxDefault))), nil
		case name == "output":
			role.Sink = output
		case name == lettersRole:
			role.Sink = sink.DeadLetters(failed.add)
		}
	}
	var total int64
	if con.Live {
		total = tap.Size(f.Roles["input"].Tap)
	}
	var shown time.Time
	var missing []api.Missing
	work.Look = func(st api.Status) error {
		p := progress{Pipeline: pipelineOf(st, f.Pipeline.Name), Status: st, Nodes: len(st.Nodes), Took: time.Since(began), Total: total}
		if p.State != "" { // A cluster forgets the pipeline at its end.
			missing = p.Missing
		}
		if con.Live && time.Since(shown) >= run.MaxPollInterval {
			shown = time.Now()
			p.PerSecond = float64(p.LinesIn) / p.Took.Seconds()
			con.SetProgress(p.line(con.Columns() - 1))
		}
		return nil
	}
	warnMaps(cmd.ErrOrStderr(), cfg.Maps)
	ctx, stop := drainOnSignal(cmd.Context(), false, func() {})
	defer stop()
	err := cfg.onCluster(ctx, con, func(at *run.Cluster) error {
		if at == nil {
			return run.Run(ctx, work, run.InProcess{})
		}
		at.Fit = func(p *topology.Pipeline, st api.Status) error { return cfg.fit(f, p, st) }
		return run.Run(ctx, work, *at)
	})
	con.SetProgress("")
	if err == nil {
		err = output.Flush()
	}
	warnMissing(cmd.ErrOrStderr(), missing)
	failed.write(cmd.ErrOrStderr())
	if err == nil && failed.lines > 0 && !cfg.AllowFailures {
		return exitcode.Errorf(exitcode.Failed, "%s failed, and the result lacks what would have come of them: --allow-failures takes that for success",
			plural(uint64(failed.lines), "record"))
	}
	return err
}

// fit refuses a cluster that has fewer nodes than -j asks for reducers. Without -j it takes as many as there are.
// Nodes of older releases get bare commands, if these need no files.
func (cfg mapReduceConfig) fit(f *pipefile.File, p *topology.Pipeline, st api.Status) error {
	for i, r := range p.Roles {
		if st.Rules == 0 && p.Bundle == "" {
			p.Roles[i].Spec, p.Roles[i].Sh = "", f.Roles[r.Name].Sh
		}
	}
	reduce, _ := p.Role("reduce")
	if have := len(run.EligibleNodes(reduce, st)); cfg.procs > 0 && have < reduce.Nodes {
		return exitcode.Errorf(exitcode.Failed, "%s of the cluster may run commands, and -j %d with --key needs as many reducers: choose a lower -j",
			plural(uint64(have), "node"), reduce.Nodes)
	}
	return nil
}

// warnMaps warns of each program of the maps that does not treat each line alone, or does not print lines.
func warnMaps(w io.Writer, maps []string) {
	for i, command := range maps {
		for _, c := range shellcmd.Commands(nil, command) {
			if c.Across || c.Concat {
				fmt.Fprintf(w, "weir: warning: --map %d runs %s on one block of lines at a time, but %s: move it to --reduce\n",
					i+1, terminal.Sanitize(c.Name), terminal.Sanitize(mapFault(c)))
			}
		}
	}
}

func mapFault(c shellcmd.Command) string {
	switch {
	case c.Concat:
		return "it does not print lines"
	case c.Doubt:
		return "it may need all lines (" + c.Why + ")"
	}
	return c.Why
}

// mapReduceFile is the pipeline file that the commands stand for.
func mapReduceFile(cfg mapReduceConfig) (*pipefile.File, error) {
	f := &pipefile.File{
		Pipeline: topology.Pipeline{Name: mapReduceName, RecordMax: int(min(cfg.RecordMax, math.MaxInt))},
		Roles: map[string]pipefile.Role{
			"input":  {Tap: &kinds.Tap{Stdin: true}},
			"reduce": {Sh: cfg.Reduce, Mode: topology.KindWhole, Order: cfg.Ordered || cfg.direct()},
			"output": {Sink: &kinds.Sink{Stdout: true}},
		},
	}
	var err error
	if f.Dir, err = os.Getwd(); err != nil {
		return nil, fmt.Errorf("find the current directory: %w", err)
	}
	if len(cfg.Files) > 0 {
		if f.Roles["input"], err = readFiles(cfg); err != nil {
			return nil, err
		}
	}
	last := "input"
	var edges []topology.Edge
	for i, command := range cfg.Maps {
		name := fmt.Sprintf("map-%d", i+1)
		f.Roles[name] = pipefile.Role{Sh: command, Procs: cfg.procs}
		f.Roles[lettersRole] = pipefile.Role{Sink: &kinds.Sink{Discard: true}}
		edges = append(edges, topology.Edge{From: last, To: name}, topology.Edge{From: name, Port: topology.PortDead, To: lettersRole})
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
		f.Roles["reduce"] = pipefile.Role{Sh: cfg.Reduce, Mode: topology.KindWhole, Nodes: min(cfg.Workers, reducersMax), Local: cfg.elsewhere() == ""}
	}
	if cfg.elsewhere() != "" {
		f.Pipeline.Name, f.Files = run.UniquePipelineName(mapReduceName), cfg.Ship
	}
	if err := plan.Resolve(f); err != nil {
		return nil, err
	}
	return f, nil
}

// readFiles is the tap of the files. Its blocks are as large as its workers can have them.
func readFiles(cfg mapReduceConfig) (pipefile.Role, error) {
	t, size, given := &kinds.Tap{}, int64(0), make(map[string]bool)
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
		if given[name] { // a glob reads it once
			return pipefile.Role{}, fmt.Errorf("%s is given twice: a file is read only once", name)
		}
		given[name], t.Glob = true, append(t.Glob, glob.Quote(name))
	}
	return pipefile.Role{Tap: t, Block: int(min(size/(blocksEach*int64(cfg.Workers)), blockMax))}, nil
}

// failures are the records that no map could handle. The zero value has none.
type failures struct {
	lines int
	first []string // a text for each of the first ones
}

// add notes a dead letter.
func (f *failures) add(role, reason string, record []byte) {
	if f.lines++; len(f.first) < failuresMax {
		f.first = append(f.first, fmt.Sprintf("%s: %s: %s", role, reason, terminal.Truncate(string(record), failureShown)))
	}
}

// write lists the failures.
func (f *failures) write(w io.Writer) {
	for _, text := range f.first {
		fmt.Fprintln(w, terminal.Sanitize(text))
	}
	if more := f.lines - len(f.first); more > 0 {
		fmt.Fprintf(w, "and %s more\n", count(uint64(more)))
	}
}
