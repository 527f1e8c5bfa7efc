package plan

// This file computes the configuration of taps and sinks, in particular the parts that depend on the other roles of the
// pipeline. Package assemble adds what only a node knows, and opens the connector.

import (
	"cmp"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/text"
	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/internal/step/window"
	"weir/stream"
	"weir/topology"
)

// TapConfig describes how a tap reads its input.
type TapConfig struct {
	// Env lacks the fields that only a node can fill in: where it runs, stdin, and the files that sinks have written.
	Env connector.TapEnv
	// NamesFiles is true if the tap must attach the name of its file to each record. ListsFiles is true if the tap must also
	// report the list of all its files, because a downstream window keeps a watermark for each.
	NamesFiles, ListsFiles bool
	// Pruned and Columns allow the tap to omit the fields that no later step reads: Pruned for text input, and Columns for
	// Parquet files. Each is a PruningChain, which lists the steps after the tap and the fields that they read.
	Pruned, Columns PruningChain
}

// TapConfig returns the configuration of a tap for a framing (Lines, Blocks, Files or Tables). That is either the tap's own
// framing, or the one that it started with according to the cluster's Raft log.
func (p *Plan) TapConfig(name, framing string) TapConfig {
	r := p.role(name)
	cfg := text.Config{
		Block: framing == Blocks, BlockBytes: r.Block, Files: framing == Files, RecordMax: p.file.Pipeline.RecordMax,
		CSV: r.Tap.CSV, Dialect: r.Tap.Dialect, Events: r.Tap.Events, JSONPath: r.Tap.JSON, Columns: r.Tap.Columns,
		Encoding: r.Tap.Encoding, Shared: r.Shared, Watch: r.Tap.Watch, Attempts: r.Attempts,
		Numbered: p.EmitsLineNumbers(name), JSON: p.FeedsJSONReader(name), SkipBlank: p.SkipsBlankLines(name),
	}
	cfg.Workers, cfg.BlockMax = p.blockSizing(name)
	if framing == Tables {
		cfg = text.WithSlices(cfg, r.sliceRows())
	}
	cfg = text.WithUpsertedFields(cfg, p.UpsertedFields(name))
	cfg = text.WithTypedValues(cfg, r.tapTraits.HasTypes && p.WantsTypesAfter(name))
	cfg = text.WithFieldsRead(cfg, p.fieldsReadAfter(name))
	if p.marksCells(name) {
		cfg = text.WithCellTypes(cfg, r.Tap.Types, p.cellSpelling(name))
	}
	if p.wouldMisreadCSV(name) {
		cfg = text.WithCSVFilesRejected(cfg)
	}
	cfg = text.WithJSONFileRows(cfg, p.needsJSONFileRows(name))
	cfg = text.WithRangeIndex(cfg, p.rangeIndexUse(name))
	for _, other := range p.names {
		if s := p.role(other).sinkTraits; ignoresSinkFiles(r.tapTraits, s) {
			cfg.Series = append(cfg.Series, s.File) // file name templates that the tap's globs must skip
		}
	}
	result := TapConfig{Pruned: p.textPruningChain(name), Columns: p.parquetPruningChain(name), Env: connector.TapEnv{
		Text: cfg,
		// Alone means that no other node serves the tap. That is known only if all nodes are in this process (the run mode sets
		// Memory only then), or if the tap runs in this process and feeds a cluster (Spread or RemoteCluster).
		Alone:        r.Nodes < 2 && (p.runMode.Memory != 0 || p.runMode.Spread || p.runMode.Place == RemoteCluster),
		Divided:      p.file.PartitionsInput(name),                      // The tap's nodes partition its input.
		Counted:      p.downstreamTotals(name),                          // the roles that would count a reread line twice
		VolatileAcks: p.hasVolatileAcks(name),                           // A crash can lose lines that were already acked.
		OwnObjects:   p.NumberedObjectOutputs(),                         // the pipeline's own output, which the tap must not read
		AnyRecords:   r.AnyRecords,                                      // Either lines or blocks will do.
		Documents:    cfg.Block && cfg.JSON || p.needsOneLineJSON(name), // Put each JSON document on a single line.
		Tombstones:   p.PassesTombstones(name),
	}}
	result.Env.VolatilePositions = !p.runMode.DataDir && p.runMode.Place != LongRunning
	if result.Pruned.Last == "" && result.Columns.Last == "" {
		result.Env.Text = text.WithBuffers(result.Env.Text, p.bufferUse(name))
	}
	for downstream := range p.Downstream(name) {
		uses := step.SourceUsage(p.role(downstream).Step)
		result.NamesFiles = result.NamesFiles || uses.Filename
		if w := p.role(downstream).stepTraits.Window; w != nil && w.Live && r.mayBeUnbounded() {
			result.Env.FeedsLiveWindow = true
		}
		result.Env.Meta = result.Env.Meta || uses.Meta // A jq filter reads a message's metadata as $meta.
	}
	for _, other := range p.roles {
		// Feeds says how event time advances in each upstream role. Growing (followed) files and newly arriving (watched) files
		// may overlap in event time. A dedupe whose keys expire (Forgets) therefore tracks the time of each file, and a window
		// over unbounded input (a live window) needs a watermark for each.
		if kind := other.Feeds[name].Kind; kind == window.KindFollowed || kind == window.KindWatched {
			result.NamesFiles = result.NamesFiles || other.stepTraits.Forgets
			result.ListsFiles = result.ListsFiles || other.isLiveWindow()
		}
	}
	result.NamesFiles = result.NamesFiles && r.readsFiles()
	return result
}

// needsOneLineJSON reports whether a tap must put each JSON document on a single line, even if each message is its own
// record. Routing keys and sinks work line by line. A step or a program that reads JSON does not need this, because it
// finds the documents within a single message by itself.
func (p *Plan) needsOneLineJSON(tap string) bool {
	return slices.ContainsFunc(p.index.Out(tap), func(e topology.Edge) bool {
		key, _ := p.index.Key(e)
		sink := p.role(e.To).sinkTraits
		return key.Kind == topology.KeyJSON || sink.Stores == connector.StoresRows || sink.ReadsJSON
	})
}

// ignoresSinkFiles reports whether a tap must skip all files that match the file name template of a sink.
func ignoresSinkFiles(t connector.TapTraits, s connector.SinkTraits) bool {
	return slices.ContainsFunc(pipefile.ExpandBraces(t.Globs), s.IsHiddenFromGlob)
}

// NumberedObjectOutputs returns the addresses of the sinks that write a numbered series of S3 objects. No tap of the
// pipeline reads these objects.
func (p *Plan) NumberedObjectOutputs() (addresses []string) {
	for _, name := range p.names {
		if s := p.role(name).sinkTraits; s.Objects != "" && s.Rotates {
			addresses = append(addresses, s.Objects)
		}
	}
	return addresses
}

// SinkConfig returns the configuration of a sink. It lacks the fields that only a node can fill in: where it runs, and
// stdout.
func (p *Plan) SinkConfig(name string) connector.SinkEnv {
	r := p.role(name)
	return connector.SinkEnv{
		Feed:         p.upstreamTaps(name), // where the upstream taps start in a second run
		Keep:         p.runMode.Keep,       // Rename the file of an earlier run instead of replacing it.
		Endless:      p.Endless(),
		IsRepeatable: p.runMode.Place != LongRunning && !p.runMode.DataDir && !p.ReadsOnce(name),
		Ordered:      r.Order,
		GetsSlices:   p.GetsSlices(name),
		Attempts:     cmp.Or(r.Attempts, stream.AttemptsDefault),
		Deadline:     r.Deadline,
	}
}

// ReadsFile reports whether any tap reads the local file at path, either by name or through a glob.
func (p *Plan) ReadsFile(path string) bool {
	return slices.ContainsFunc(p.names, func(name string) bool { return p.role(name).tapTraits.FileMatcher()(path) })
}
