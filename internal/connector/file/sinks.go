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
		// Series describes how the sink names and rotates its files. Check the name against those settings, unless the name is
		// not final because it still refers to a variable that has no value.
		if err := o.Series(path).Check(); err != nil && !d.IsUnresolved(path) {
			return d.Errorf(configkey.KeyNodes(n)["rotate"], "%v", err)
		}
		// Reject the options that do not fit the file name, such as columns without Parquet.
		return CheckPartitionedOptions(d, n, path, o)
	},
	Traits: fileSinkTraits,
	Open: func(path string, env connector.SinkEnv) (stream.Sink, error) {
		// Reject a path such as /dev/stdout. The error suggests "sink: stdout" instead.
		if err := rejectPerProcessStream(path, "sink: stdout"); err != nil {
			return nil, err
		}
		// A sink that chooses a file for each line, or encodes lines as CSV or Parquet, cannot copy blocks unchanged. It is
		// called a partitioned sink, and NewPartitionedConfig returns its configuration.
		if env.ProcessesEachLine(path) {
			return write.OpenPartitioned(NewPartitionedConfig(path, env))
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
	// Repeats says when a record can be stored twice: here, only if another node takes over. Locks says that the sink locks
	// its file. Sample is an example of a path that it writes, and Shown is the destination in the summary of a run.
	t := connector.SinkTraits{Repeats: connector.DuplicatesOnOtherNode, Stores: connector.StoresText, Locks: true, File: path, Sample: path, Shown: path}
	t.ByLine = o.ProcessesEachLine(path)
	t.ReadsJSON = o.ReadsJSON(path)
	// A Parquet sink buffers records, and acks them long after it receives them.
	t.HoldsAcks = connector.IsParquet(path)
	if t.HoldsAcks {
		// Delivered runs after the sink has closed. A Parquet sink collects rows in a hidden file before it publishes them, so
		// check that no acked rows were left there, which happens if the sink is killed after its last ack.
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
