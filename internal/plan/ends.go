package plan

// What taps and sinks must know of the rest of the pipeline.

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

// TapConfig says how a tap reads.
type TapConfig struct {
	// Env lacks what only a node knows: where it runs, stdin, and the files that sinks have written.
	Env connector.TapEnv
	// NamesFiles says that each record must name its file. ListsFiles says that a window must also learn which files there are.
	NamesFiles, ListsFiles bool
	// Pruned is the chain that starts with the tap's text, and Columns the one that starts with its Parquet files.
	Pruned, Columns PruningChain
}

// TapConfig returns the plan of a tap that makes such records: its own, or those with which the cluster's log says that it has begun.
func (p *Plan) TapConfig(name, records string) TapConfig {
	r := p.of(name)
	cfg := text.Config{
		Block: records == Blocks, BlockBytes: r.Block, Files: records == Files, RecordMax: p.file.Pipeline.RecordMax,
		CSV: r.Tap.CSV, Dialect: r.Tap.Dialect, Events: r.Tap.Events, JSONPath: r.Tap.JSON, Columns: r.Tap.Columns,
		Encoding: r.Tap.Encoding, Shared: r.Shared, Watch: r.Tap.Watch, Attempts: r.Attempts,
		Numbered: p.EmitsLineNumbers(name), JSON: p.FeedsJSONReader(name), SkipBlank: p.SkipsBlankLines(name),
	}
	cfg.Workers, cfg.BlockMax = p.blocks(name)
	for _, other := range p.names {
		if s := p.of(other).sink; skipsSeries(r.tap, s) {
			cfg.Series = append(cfg.Series, s.File)
		}
	}
	t := TapConfig{Pruned: p.prunedChain(name), Columns: p.columnChain(name), Env: connector.TapEnv{
		Text:         cfg,
		Alone:        r.Nodes < 2 && (p.way.Memory != 0 || p.way.Spread || p.way.Place == RemoteCluster),
		Divided:      p.file.PartitionsInput(name),
		Counted:      p.countedOf(name),
		VolatileAcks: p.volatileAcks(name),
		OwnObjects:   p.NumberedObjectOutputs(),
		AnyRecords:   r.AnyRecords,
		Documents:    cfg.Block && cfg.JSON || p.goesByLines(name),
		Tombstones:   p.PassesTombstones(name),
	}}
	for after := range p.Downstream(name) {
		uses := step.SourceUsage(p.of(after).Step)
		t.NamesFiles = t.NamesFiles || uses.Filename
		t.Env.Meta = t.Env.Meta || uses.Meta
	}
	for _, other := range p.roles {
		if kind := other.Feeds[name].Kind; kind == window.KindFollowed || kind == window.KindWatched { // The files may overlap in time,
			t.NamesFiles = t.NamesFiles || other.step.Forgets // so a dedupe needs a clock for each,
			t.ListsFiles = t.ListsFiles || other.live()       // and a window a watermark.
		}
	}
	t.NamesFiles = t.NamesFiles && r.readsFiles()
	return t
}

// goesByLines reports whether a tap must put each JSON document on one line, even where each message is a record. A step or a program
// that reads JSON finds the documents of a single message by itself.
func (p *Plan) goesByLines(tap string) bool {
	return slices.ContainsFunc(p.index.Out(tap), func(e topology.Edge) bool {
		key, _ := p.index.Key(e)
		sink := p.of(e.To).sink
		return key.Kind == topology.KeyJSON || sink.Stores == connector.StoresRows || sink.ReadsJSON
	})
}

// skipsSeries reports whether a tap leaves out all files that fit the name of a sink.
func skipsSeries(t connector.TapTraits, s connector.SinkTraits) bool {
	return slices.ContainsFunc(pipefile.ExpandBraces(t.Globs), s.IsHiddenFromGlob)
}

// NumberedObjectOutputs returns the addresses of the sinks that write numbered objects, which no tap of the pipeline reads.
func (p *Plan) NumberedObjectOutputs() (addresses []string) {
	for _, name := range p.names {
		if s := p.of(name).sink; s.Objects != "" && s.Rotates {
			addresses = append(addresses, s.Objects)
		}
	}
	return addresses
}

// SinkConfig returns the plan of a sink. It lacks what only a node knows: where it runs, and stdout.
func (p *Plan) SinkConfig(name string) connector.SinkEnv {
	r := p.of(name)
	return connector.SinkEnv{
		Feed:     p.feedOf(name),
		Keep:     p.way.Keep,
		Endless:  p.Endless(),
		Ordered:  r.Order,
		Attempts: cmp.Or(r.Attempts, stream.AttemptsDefault),
		Deadline: r.Deadline,
	}
}
