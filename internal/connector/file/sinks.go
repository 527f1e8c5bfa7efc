package file

import (
	"cmp"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

// SinkKind declares `sink: {file: PATH}`. Depending on its name and options, the sink writes a single file, a rotating
// series of files, or files that are chosen for each line.
var SinkKind = connector.Sink[string]{
	Name:    "file",
	Doc:     "A file to write. The name may have placeholders; .gz and .zst are compressed, and .parquet is Parquet.",
	Type:    pathType("sink: stdout").WithCheck(checkFileName),
	Options: []string{"append", "header", "rotate", "time", "zone", "csv", "formulas", "columns", "hive"},
	Check: func(d *configkey.Decoder, n configkey.Node, path string, o *connector.SinkOptions) error {
		// Check the name against the rotation settings, unless it still contains an unset variable or a placeholder for one.
		if err := o.Series(path).Check(); err != nil && !d.IsUnresolved(path) {
			return d.Errorf(configkey.KeyNodes(n)["rotate"], "%v", err)
		}
		return CheckPartsOptions(d, n, path, o)
	},
	Traits: fileSinkTraits,
	Open: func(path string, env connector.SinkEnv) (stream.Sink, error) {
		if err := rejectPerProcessStream(path, "sink: stdout"); err != nil {
			return nil, err
		}
		// A sink that chooses a file for each line, or encodes lines as CSV or Parquet, cannot copy blocks unchanged.
		if env.ProcessesEachLine(path) {
			return write.OpenPartitioned(NewPartsConfig(path, env))
		}
		path = env.ExpandNode(path)
		if env.Series(path).Rotates() {
			return write.OpenSeries(write.SeriesConfigFor(path, env))
		}
		return write.OpenFile(write.FileConfigFor(path, env))
	},
}

// fileSinkTraits describes a file sink to the planner and to lint, without opening it.
func fileSinkTraits(path string, o connector.SinkOptions) connector.SinkTraits {
	// Records can be stored twice only if another node takes over (Repeats). The sink locks its file. Sample is an example
	// of a path that it writes, and Shown is the destination in the summary of a run.
	t := connector.SinkTraits{Repeats: connector.DuplicatesOnOtherNode, Stores: connector.StoresText, Locks: true, File: path, Sample: path, Shown: path}
	t.ByLine = o.ProcessesEachLine(path)
	t.ReadsJSON = o.ReadsJSON(path)
	// A Parquet sink buffers records, and acks them long after it receives them.
	t.HoldsAcks = connector.IsParquet(path)
	if t.HoldsAcks {
		// After the sink has closed, check that no acked rows are left in a hidden file, as a kill can cause.
		t.Delivered = func(node string) error { return write.CheckNoHiddenOutput(strings.ReplaceAll(path, "{node}", node)) }
	}
	if s := o.Series(path); s.Rotates() || t.ByLine {
		t.Rotates = s.Rotates() || s.Numbered()
		t.Sample = fileseries.SampleName(path, time.Time{})
		t.Shown = s.Shown()
	} else if s.HasPlaceholder() {
		t.Warning = "has {date} or {n} in the name of its file, which are plain text without rotate: add rotate, as in rotate: {every: 24h}"
	}
	if !strings.Contains(path, "{node}") {
		// Several nodes would write to the same file. Clash describes that conflict and its remedy for lint.
		ext := filepath.Ext(path)
		t.Clash = "one file: name it " + strings.TrimSuffix(filepath.Base(path), ext) + "-{node}" + ext
	}
	return t
}

// DirectorySinkKind declares `sink: {directory: PATH}`, which writes each record to a file of its own.
var DirectorySinkKind = connector.Sink[string]{
	Name:    "directory",
	Doc:     "A directory in which each record becomes a file.",
	Type:    configkey.Path.WithCheck(checkDirectoryName),
	Options: []string{"name"},
	Check: func(d *configkey.Decoder, n configkey.Node, _ string, o *connector.SinkOptions) error {
		o.Name = cmp.Or(o.Name, connector.DefaultNameTemplate)
		if err := write.CheckFileName(o.Name); err != nil && !d.IsUnresolved(o.Name) {
			return d.Errorf(configkey.ValueOf(n, "name"), "name is %q: %v", configkey.Truncate(o.Name), err)
		}
		return nil
	},
	Traits: func(dir string, o connector.SinkOptions) connector.SinkTraits {
		sample := dir + "/" + placeholderRE.ReplaceAllString(strings.TrimPrefix(o.Name, "{dir}/"), "x")
		return connector.SinkTraits{Repeats: connector.DuplicatesOnOtherNode, Locks: true, Directory: dir, RecordName: o.Name, Sample: sample, Shown: dir}
	},
	Open: func(dir string, env connector.SinkEnv) (stream.Sink, error) {
		return write.OpenDirectory(write.DirectoryConfig{Path: env.ExpandNode(dir), Name: env.Name, Log: env.Log})
	},
}

// placeholderRE matches a placeholder in a name template, which each record fills in.
var placeholderRE = regexp.MustCompile(`\{[^}]*\}`)
