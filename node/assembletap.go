package node

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/node/job"
	"weir/node/spec"
	"weir/node/tap"
	"weir/node/worker"
	"weir/stream"
)

// leadsToStream reports whether a path is, or links to, a stream of this process.
func leadsToStream(path string) bool {
	for range linksMax {
		if spec.OwnStream(path) {
			return true
		}
		target, err := os.Readlink(path)
		if err != nil {
			return false // it is no link
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		}
		path = target
	}
	return false
}

// outputs are the paths of the files that a sink writes, on any node.
func outputs(r spec.Role) []string {
	var path string
	switch {
	case r.Sink == nil:
	case r.Sink.File != "":
		path = r.Sink.File
	case r.Sink.SQLite != nil:
		path = r.Sink.SQLite.File
	}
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
		t := f.Roles[name].Tap
		if t == nil || t.File == "" || own.Tap != nil && t != own.Tap {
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

func assembleTap(f *spec.File, name string, r spec.Role, opt AssembleOptions) (stream.Tap, error) {
	cfg := tap.Config{
		Block: r.Records == "block", BlockBytes: r.Block, Files: r.Records == "file", CSV: r.Tap.CSV,
		RecordMax: f.Pipeline.RecordMax, Shared: r.Shared, Watch: r.Tap.Watch, Attempts: r.Attempts, Log: opt.Log,
		Numbered: f.Numbers(name), Dialect: r.Tap.Dialect,
	}
	cfg.JSON, cfg.SkipBlank = f.ReadsJSON(name), f.SkipsBlanks(name)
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
	for _, other := range f.Roles {
		cfg.Outputs = append(cfg.Outputs, outputs(other)...)
		if other.Sink != nil && other.Sink.Series().Rotates() {
			cfg.Series = append(cfg.Series, other.Sink.File)
		}
	}
	switch t := r.Tap; {
	case t.Put:
		return nil, &usageError{"no node serves it: weir put brings its records"}
	case t.Jobs != nil:
		return new(job.Tap), nil
	case t.Follow:
		return tap.Follow(t.File, cfg)
	case t.File != "":
		return tap.File(t.File, cfg)
	case len(t.Glob) > 0:
		return tap.Glob(t.Glob, cfg)
	case t.HTTP != nil:
		return tap.HTTP(tap.HTTPListen{Listen: t.HTTP.Listen, Path: t.HTTP.Path}, cfg)
	case t.Redis != nil:
		return tap.Redis(tap.RedisStream{URL: string(t.Redis.URL), Stream: t.Redis.Stream, Field: t.Redis.Field}, cfg)
	case t.S3 != nil:
		return assembleS3Tap(f, name, cfg, opt)
	case t.Kafka != nil:
		return assembleKafkaTap(f, name, cfg, opt)
	case t.Postgres != nil:
		return assemblePostgresTap(f, name, cfg, opt)
	case len(t.Exec) > 0 || t.Sh != "":
		run, err := worker.Prints(worker.Config{
			Exec: t.Exec, Sh: t.Sh, Dir: f.Dir, Env: r.Environ(), OK: spec.DefaultOK(t.Exec, t.Sh),
			Pipeline: f.Pipeline.Name, Role: name, Node: string(opt.Node), Log: opt.Log,
		})
		if err != nil {
			return nil, err
		}
		return tap.Program(filepath.Base(append(t.Exec, "sh")[0]), run, cfg)
	case t.Generate != nil:
		g := tap.Generated{
			Records: t.Generate.Records,
			Size:    cmp.Or(t.Generate.Size, generatedSize),
			Rate:    float64(t.Generate.Rate),
		}
		return tap.Generate(g, cfg)
	}
	if opt.Stdin == nil {
		opt.Stdin = os.Stdin
	}
	return tap.Stdin(opt.Stdin, cfg)
}
