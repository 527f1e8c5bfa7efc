package assemble

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/filetable"
	"weir/internal/connector/kinds"
	"weir/internal/connector/text"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/project"
	"weir/internal/record/fieldprune"
	"weir/stream"
	"weir/topology"
)

// connectorEnv describes the node and the role to the tap or sink that is being opened.
func (b *roleBuilder) connectorEnv() connector.Env {
	f := b.plan.File()
	return connector.Env{
		Pipeline: f.Pipeline.Name, Role: b.name, Node: string(b.Node),
		Dir: f.Dir, DataDir: b.DataDir, Environ: b.project.Apply(f.Roles[b.name].Environ()), BeforeStart: b.beforeStart(),
		Log: cmp.Or(b.Log, slog.New(slog.DiscardHandler)),
	}
}

// buildTap opens the role's tap with the configuration from the plan.
func (b *roleBuilder) buildTap() error {
	r := b.plan.File().Roles[b.name]
	// A tap is Unserved if it only marks where `weir put` sends records into the pipeline, and has nothing to open.
	if kinds.TapTraits(r.Tap).Unserved {
		return usageError("no node serves it: its records come from weir put")
	}
	planned := b.plan.TapConfig(b.name, r.Records)
	// Pass on which downstream roles, such as aggregates, accumulate the tap's lines (Counted). Their results would be
	// wrong if the tap reread or skipped input.
	b.result.Counted = planned.Env.Counted
	b.result.HarmOfRepeats = b.harmOfRepeatsFunc()
	b.result.LocalInput = b.localInput()
	// If the chain of steps after the tap reads only some fields, the tap may omit the others, which is called pruning.
	// The plan has one such chain for text input (Pruned) and one for Parquet files (Columns). A chain exists if Last, the
	// name of its final step, is set.
	if planned.Pruned.Last != "" || planned.Columns.Last != "" {
		b.result.Pruning = fieldprune.NewGate() // a switch that turns pruning off once something needs complete lines
		b.result.Pruning.Fix(b.plan.RunMode().Columns)
	}
	if b.runDir() == "" && b.DataDir != "" && slices.Contains(b.plan.FileTaps(), b.name) {
		b.result.FileTable = b.fileTable()
		b.result.FileTable.Edited = make(chan string, filetable.MaxEdited)
	}
	// The callback opens the tap. It is called again if the cluster's Raft log later requires another framing than
	// r.Records, the one in the file.
	return b.openWithFraming(func(framing string) (stream.Tap, stream.Sink, error) {
		cfg := planned
		if framing != r.Records {
			cfg = b.plan.TapConfig(b.name, framing)
		}
		// cfg.Env is the environment of a tap. The Env within it is the part that taps have in common with sinks.
		cfg.Env.Env = b.connectorEnv()
		cfg.Env.Stdin = cmp.Or[io.Reader](b.Stdin, os.Stdin)
		cfg.Env.Text = b.textConfig(cfg)
		cfg.Env.Harm = func() connector.RepeatHarm { return b.result.HarmOfRepeats(topology.Pipeline{}) }
		opened, err := kinds.OpenTap(r.Tap, cfg.Env)
		if err != nil {
			return nil, nil, err
		}
		// If this tap starts over in each run, and a sink upserts results that are computed from its entire input, each run
		// must deliver that entire input again. The wrapper then stores a sample of the lines in order to verify that.
		return b.withInputSampling(opened), nil, nil
	})
}

// harmOfRepeatsFunc returns the hook roleconfig.Role.HarmOfRepeats. A cluster's stored plan takes precedence over this
// node's file, because "weir apply" may have changed the roles downstream.
func (b *roleBuilder) harmOfRepeatsFunc() func(topology.Pipeline) connector.RepeatHarm {
	fromFile := sync.OnceValue(func() rerun.Fingerprint { return rerun.FingerprintOf(b.plan) })
	return func(logged topology.Pipeline) connector.RepeatHarm {
		fingerprint, isStored := rerun.ParseFingerprint(logged.PlanFingerprint)
		if !isStored {
			fingerprint = fromFile()
		}
		harm := fingerprint.HarmOfRepeats(b.name)
		harm.IsConfirmed, harm.Changed = b.AllowDuplicates, kinds.TapChanged(b.plan.File().Roles[b.name].Tap)
		if b.plan.RunMode().Place == plan.LongRunning {
			harm.Confirmation = "start over with weir apply --from-start"
		}
		return harm
	}
}

// textConfig completes the plan's settings for reading text with those that depend on the node: its logger, its host
// name, the directory of the tap's read history, and the existing output files that the tap must skip.
func (b *roleBuilder) textConfig(tapConfig plan.TapConfig) text.Config {
	f, cfg := b.plan.File(), tapConfig.Env.Text
	cfg.Log = b.Log
	if key := kinds.TapChanged(f.Roles[b.name].Tap); key != "" {
		cfg = text.WithReplacementExpected(cfg, key == connector.AddChanged)
	}
	cfg = text.WithSharedWarnings(cfg) // all readers of the tap together log each warning only once
	if input := b.result.LocalInput; input != nil {
		cfg = text.WithStandbyFlag(cfg, &input.HasStandby)
	}
	if tapConfig.Pruned.Last != "" {
		cfg = text.WithPruning(cfg, b.result.Pruning, tapConfig.Pruned.Fields)
	}
	if tapConfig.Columns.Last != "" {
		// Merges is set if a step may merge JSON objects. The order of the members in its result depends on the entire
		// line, so the reader then prunes only if the needed fields hold no objects.
		cfg = text.WithReadColumns(cfg, fieldprune.Columns{Gate: b.result.Pruning, Fields: tapConfig.Columns.Fields, Merges: tapConfig.Columns.Merges})
	}
	if b.DataDir != "" {
		cfg.LedgerDir = filepath.Join(b.DataDir, connector.ReadHistories.Name, f.Pipeline.Name, b.name)
	}
	if cfg.Block {
		cfg.Spread = b.Spread // limits the size of blocks, so that the input can be distributed over a cluster
	}
	if f.Roles[b.name].Origin { // Each record gets headers that say where it came from.
		host, _ := os.Hostname() // cannot fail on Linux
		cfg.Origin = &text.Origin{Host: host}
	}
	if tapConfig.NamesFiles { // Records carry the name of their file.
		cfg.Origin = text.WithFileNames(cfg.Origin, f.Dir)
	}
	if tapConfig.ListsFiles { // The tap also reports all its files, because a downstream window has a watermark for each.
		cfg.Origin = text.WithFileListing(cfg.Origin, f.Dir)
	}
	for _, other := range f.Roles {
		cfg.Outputs = append(cfg.Outputs, outputPaths(other)...)
	}
	return text.WithFileTracking(cfg, text.FileTracking{
		Table: cmp.Or(b.result.FileTable, b.fileTable()), Tap: b.name, SkipsFinished: cfg.Files && b.plan.FilesAreIndependent(b.name),
		OutputPatterns: b.plan.DirectoryOutputPatterns(), IsComplete: b.runDir() != "", PerInput: perInputSinks(b.plan, b.name),
		SignsRequests: b.plan.MayRunOnOtherMachines(), SendsRefs: b.plan.SendsObjectRefs(b.name),
	})
}

// fileTable returns the pipeline's table of files, which the nodes of a run share. Without a data directory, it returns nil
// unless the role needs one for {input}.
func (b *roleBuilder) fileTable() *filetable.Table {
	dir, f := cmp.Or(b.runDir(), b.DataDir), b.plan.File()
	if dir == "" {
		return b.scratchTable()
	}
	return filetable.New(dir, f.Pipeline.Name, f.Dir)
}

// openSink opens the role's sink with the configuration from the plan.
func (b *roleBuilder) openSink() (stream.Sink, error) {
	env := b.plan.SinkConfig(b.name)
	env.Env = b.connectorEnv()
	env.FileTable, env.FileTaps = b.fileTable(), b.plan.FileTaps()
	b.result.FileTable = env.FileTable
	env.InputTables = b.inputTablesFunc()
	env.IsStaged, env.HidesCopies = slices.Contains(b.HeldSinks, b.name), b.HidesCopies
	env.RunHasDataDir, env.IsOnCluster = b.plan.RunMode().DataDir, b.plan.MayRunOnOtherMachines()
	env.IsLongRunning, env.CollectsRows = b.plan.RunMode().Place == plan.LongRunning, b.plan.CollectsRows(b.name)
	env.GetsFiles = b.plan.MayGetFiles(b.name)
	env.Stdout = cmp.Or[io.Writer](b.Stdout, os.Stdout)
	if err := b.connectToInputTap(&env); err != nil {
		return nil, err
	}
	sink, err := kinds.OpenSink(b.plan.File().Roles[b.name].Sink, env)
	if err != nil {
		return nil, err
	}
	if traits := b.plan.Traits(b.name).Sink; traits.File != "" {
		if err := project.ExcludeSinkRecords(traits.File); err != nil {
			env.Log.Debug("cannot make Git ignore the hidden files of the sink", "err", err)
		}
	}
	// If the sink upserts results that are computed from the entire input, the wrapper records the keys of its rows. Rows
	// that an earlier run wrote, and that this run did not, can then be found after the run.
	return b.withRowTracking(sink), nil
}

// outputPaths returns the paths of the files that a sink writes. A {node} placeholder expands to the existing files of
// all nodes.
func outputPaths(r pipefile.Role) []string {
	s := kinds.SinkTraits(r.Sink)
	path := cmp.Or(s.File, s.Database)
	if !strings.Contains(path, "{node}") {
		return []string{path}
	}
	return glob.FindIn("", glob.JoinByWildcards(strings.Split(path, "{node}")))
}

// checkInputIsNotOutput returns an error if a tap reads a file that a sink of the pipeline writes, even under another
// name, because the sink would truncate the file while the tap reads it. It considers only the pairs of a tap and a sink
// that include the role checked.
func checkInputIsNotOutput(f *pipefile.File, checked pipefile.Role) error {
	if checked.Tap == nil && checked.Sink == nil {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		t := kinds.TapTraits(f.Roles[name].Tap)
		if t.File == "" || checked.Tap != nil && f.Roles[name].Tap != checked.Tap {
			continue
		}
		input, err := os.Stat(t.File)
		if err != nil || !input.Mode().IsRegular() {
			continue // The tap itself reports this problem.
		}
		for writer, r := range f.Roles {
			if r.Sink == nil || checked.Sink != nil && r.Sink != checked.Sink {
				continue
			}
			for _, path := range outputPaths(r) {
				if output, err := os.Stat(path); err == nil && os.SameFile(input, output) {
					return &stream.ConfigError{Err: fmt.Errorf("role %s reads %s, which role %s writes as %s: use a separate one for each", name, t.File, writer, path)}
				}
			}
		}
	}
	return nil
}
