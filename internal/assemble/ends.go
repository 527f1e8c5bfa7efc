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

	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/connector/text"
	"weir/internal/fieldprune"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/stream"
)

// where says where the tap or sink of the role runs.
func (b *builder) where() connector.Env {
	f := b.plan.File()
	return connector.Env{
		Pipeline: f.Pipeline.Name, Role: b.name, Node: string(b.Node),
		Dir: f.Dir, DataDir: b.DataDir, Environ: f.Roles[b.name].Environ(),
		Log: cmp.Or(b.Log, slog.New(slog.DiscardHandler)),
	}
}

func (b *builder) tap() error {
	r := b.plan.File().Roles[b.name]
	if kinds.TapTraits(r.Tap).Unserved {
		return usageError("no node serves it: weir put brings its records")
	}
	own := b.plan.TapConfig(b.name, r.Records)
	b.made.Counted = own.Env.Counted
	if own.Pruned.Last != "" || own.Columns.Last != "" {
		b.made.Pruning = fieldprune.NewGate()
	}
	return b.cuts(func(records string) (stream.Tap, stream.Sink, error) {
		t := own
		if records != r.Records {
			t = b.plan.TapConfig(b.name, records)
		}
		t.Env.Env = b.where()
		t.Env.Stdin = cmp.Or[io.Reader](b.Stdin, os.Stdin)
		t.Env.Text = b.text(t)
		opened, err := kinds.OpenTap(r.Tap, t.Env)
		if err != nil {
			return nil, nil, err
		}
		return b.sampled(opened), nil, nil
	})
}

// text completes the settings by which a tap reads text.
func (b *builder) text(t plan.TapConfig) text.Config {
	f, cfg := b.plan.File(), t.Env.Text
	cfg.Log = b.Log
	cfg = text.WithSharedWarnings(cfg)
	if t.Pruned.Last != "" {
		cfg = text.WithPruning(cfg, b.made.Pruning, t.Pruned.Fields)
	}
	if t.Columns.Last != "" {
		cfg = text.WithReadColumns(cfg, fieldprune.Columns{Gate: b.made.Pruning, Fields: t.Columns.Fields, Merges: t.Columns.Merges})
	}
	if b.DataDir != "" {
		cfg.LedgerDir = filepath.Join(b.DataDir, "ledgers", f.Pipeline.Name, b.name)
	}
	if cfg.Block {
		cfg.Spread = b.Spread
	}
	if f.Roles[b.name].Origin {
		host, _ := os.Hostname() // Linux always has one
		cfg.Origin = &text.Origin{Host: host}
	}
	if t.NamesFiles {
		cfg.Origin = text.WithFileNames(cfg.Origin, f.Dir)
	}
	if t.ListsFiles {
		cfg.Origin = text.WithFileListing(cfg.Origin, f.Dir)
	}
	for _, other := range f.Roles {
		cfg.Outputs = append(cfg.Outputs, outputs(other)...)
	}
	return cfg
}

func (b *builder) sink() (stream.Sink, error) {
	env := b.plan.SinkConfig(b.name)
	env.Env = b.where()
	env.Stdout = cmp.Or[io.Writer](b.Stdout, os.Stdout)
	sink, err := kinds.OpenSink(b.plan.File().Roles[b.name].Sink, env)
	if err != nil {
		return nil, err
	}
	return b.noted(sink), nil
}

// outputs are the paths of the files that a sink writes, on any node.
func outputs(r pipefile.Role) []string {
	s := kinds.SinkTraits(r.Sink)
	path := cmp.Or(s.File, s.Database)
	if !strings.Contains(path, "{node}") {
		return []string{path}
	}
	parts := strings.Split(path, "{node}")
	for i, part := range parts {
		parts[i] = glob.Quote(part)
	}
	return glob.FindIn("", strings.Join(parts, "*"))
}

// readsOutput refuses a tap of a file that the pipeline writes, under any name: the sink would empty the file under the tap. It looks
// only at files that own reads or writes.
func readsOutput(f *pipefile.File, own pipefile.Role) error {
	if own.Tap == nil && own.Sink == nil {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		t := kinds.TapTraits(f.Roles[name].Tap)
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
