package node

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

	"weir/internal/base/glob"
	"weir/internal/base/prune"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/connector/text"
	"weir/internal/run/again"
	"weir/node/spec"
	"weir/node/tap"
	"weir/stream"
)

// envOf says where the tap or sink of a role runs.
func envOf(f *spec.File, name string, opt AssembleOptions) connector.Env {
	return connector.Env{
		Pipeline: f.Pipeline.Name, Role: name, Node: string(opt.Node),
		Dir: f.Dir, DataDir: opt.DataDir, Environ: f.Roles[name].Environ(),
		Log: cmp.Or(opt.Log, slog.New(slog.DiscardHandler)),
	}
}

func assembleTap(f *spec.File, name string, r spec.Role, opt AssembleOptions) (stream.Tap, error) {
	if kinds.OfTap(r.Tap).Unserved {
		return nil, &usageError{"no node serves it: weir put brings its records"}
	}
	cfg := tap.Config{
		Block: r.Records == "block", BlockBytes: r.Block, Files: r.Records == "file", CSV: r.Tap.CSV,
		RecordMax: f.Pipeline.RecordMax, Shared: r.Shared, Watch: r.Tap.Watch, Attempts: r.Attempts, Log: opt.Log,
		Numbered: f.Numbers(name), Dialect: r.Tap.Dialect, Events: r.Tap.Events, JSONPath: r.Tap.JSON,
	}
	if c := prunedChainFrom(f, name, opt); c.last != "" {
		cfg = text.WithPruning(cfg, opt.gate, c.fields)
	}
	if c := columnChainFrom(f, name, opt); c.last != "" {
		cfg = text.WithReadColumns(cfg, prune.Columns{Gate: opt.gate, Fields: c.fields, Merges: c.merges})
	}
	cfg.Columns = r.Tap.Columns
	cfg.JSON = f.ReadsJSON(name)
	cfg.SkipBlank = f.SkipsBlanks(name)
	if opt.DataDir != "" {
		cfg.LedgerDir = filepath.Join(opt.DataDir, "ledgers", f.Pipeline.Name, name)
	}
	cfg.Workers, cfg.BlockMax = planBlocks(f, name, opt)
	if cfg.Block {
		cfg.Spread = opt.Spread
	}
	if r.Origin {
		host, _ := os.Hostname() // Linux always has one
		cfg.Origin = &tap.Origin{Host: host}
	}
	filename, meta := askedOf(f, name)
	filename = filename || expiresByFile(f, name)
	if t := kinds.OfTap(r.Tap); filename && (t.File != "" || len(t.Globs)+len(t.Objects) > 0) {
		cfg.Origin = text.Naming(cfg.Origin, f.Dir)
	}
	if listsFiles(f, name) {
		cfg.Origin = text.Listing(cfg.Origin, f.Dir)
	}
	for _, other := range f.Roles {
		cfg.Outputs = append(cfg.Outputs, outputs(other)...)
		if s := kinds.OfSink(other.Sink); skipsSeries(kinds.OfTap(r.Tap), s) {
			cfg.Series = append(cfg.Series, s.File)
		}
	}
	return kinds.OpenTap(r.Tap, connector.TapEnv{
		Env:          envOf(f, name, opt),
		Text:         cfg,
		Stdin:        cmp.Or[io.Reader](opt.Stdin, os.Stdin),
		Alone:        r.Nodes < 2 && (opt.Memory != 0 || opt.Spread != nil),
		Divided:      f.Divides(name),
		Counted:      again.CountedOf(f, name),
		VolatileAcks: opt.DataDir == "" && f.FeedsWhole(name),
		OwnObjects:   f.S3Series(),
		AnyRecords:   r.AnyRecords,
		Documents:    needsDocuments(f, name, cfg.Block),
		Tombstones:   passesTombstones(f, name),
		Meta:         meta,
	})
}

func assembleSink(f *spec.File, name string, r spec.Role, opt AssembleOptions) (stream.Sink, error) {
	return kinds.OpenSink(r.Sink, connector.SinkEnv{
		Env:      envOf(f, name, opt),
		Stdout:   cmp.Or[io.Writer](opt.Stdout, os.Stdout),
		Feed:     again.FeedOf(f, name, opt.DataDir != ""),
		Keep:     opt.Keep,
		Endless:  f.Endless(),
		Ordered:  r.Order,
		Attempts: cmp.Or(r.Attempts, stream.AttemptsDefault),
		Deadline: r.Deadline,
	})
}

// skipsSeries reports whether a tap leaves out all files that fit the name of a sink.
func skipsSeries(t connector.TapTraits, s connector.SinkTraits) bool {
	return slices.ContainsFunc(t.Globs, func(pattern string) bool {
		words, _ := glob.Words(pattern) // A wrong pattern is refused before.
		return slices.ContainsFunc(words, s.HiddenFrom)
	})
}

// outputs are the paths of the files that a sink writes, on any node.
func outputs(r spec.Role) []string {
	s := kinds.OfSink(r.Sink)
	path := cmp.Or(s.File, s.Database)
	if !strings.Contains(path, "{node}") {
		return []string{path}
	}
	parts := strings.Split(path, "{node}")
	for i, part := range parts {
		parts[i] = glob.Quote(part)
	}
	return glob.In("", strings.Join(parts, "*"))
}

// readsOutput refuses a tap of a file that the pipeline writes, under any name: the sink would empty the file under the tap. It looks
// only at files that own reads or writes.
func readsOutput(f *spec.File, own spec.Role) error {
	if own.Tap == nil && own.Sink == nil {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		t := kinds.OfTap(f.Roles[name].Tap)
		if t.File == "" || own.Tap != nil && f.Roles[name].Tap != own.Tap {
			continue
		}
		input, err := os.Stat(t.File)
		if err != nil || !input.Mode().IsRegular() {
			continue // its tap says what is wrong
		}
		for writer, r := range f.Roles {
			if r.Sink == nil || own.Sink != nil && r.Sink != own.Sink {
				continue
			}
			for _, path := range outputs(r) {
				if output, err := os.Stat(path); err == nil && os.SameFile(input, output) {
					return &stream.ConfigError{Err: fmt.Errorf("role %s reads %s, which role %s writes as %s: give each its own", name, t.File, writer, path)}
				}
			}
		}
	}
	return nil
}
