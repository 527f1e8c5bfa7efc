package file

import (
	"cmp"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"weir/internal/base/fileformat"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/perinput"
	"weir/internal/connector/file/perrecord"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

// SinkKind declares `sink: {file: PATH}`. Depending on its name and options, the sink writes a single file, a rotating
// series of files, or files that are chosen for each line.
var SinkKind = connector.Sink[string]{
	Name: "file",
	Doc:  "A file to write. The name may have placeholders; .gz and .zst are compressed, and .parquet is Parquet.",
	// A path such as /dev/stdout is rejected, with an error that suggests `sink: stdout` instead.
	Type:    pathType("sink: stdout").WithCheck(checkFileName),
	Options: []string{"append", "header", "rotate", "time", "zone", "csv", "formulas", "columns", "types", "hive"},
	Check: func(d *configkey.Decoder, n configkey.Node, path string, o *connector.SinkOptions) error {
		if fileseries.HasInput(path) { // Lint rejects rotate, with the other keys that depend on the graph.
			return CheckPartitionedOptions(d, n, path, o)
		}
		// o.Series combines the name with the options for rotating files. Check that they fit together, unless the name is not
		// final because it still refers to a variable that has no value.
		if err := o.Series(path).Check(); err != nil && !d.IsUnresolved(path) {
			return d.Errorf(configkey.KeyNodes(n)["rotate"], "%v", err)
		}
		// Reject the options that do not fit the file name, such as `columns` without Parquet.
		return CheckPartitionedOptions(d, n, path, o)
	},
	Traits: fileSinkTraits,
	Open: func(path string, env connector.SinkEnv) (stream.Sink, error) {
		// Reject a path such as /dev/stdout, which means a different stream in each process, or a symbolic link to one.
		if err := rejectPerProcessStream(path, "sink: stdout"); err != nil {
			return nil, err
		}
		if fileseries.HasInput(path) || env.IsStaged { // The sink writes hidden files. Their publication deals with the old ones.
			env.Feed.Streams = false
		}
		if fileseries.HasInput(path) {
			return perinput.OpenSink(path, func(name string) write.PartitionedConfig { return NewPartitionedConfig(name, env) })
		}
		if env.IsStaged {
			env.PublishedName = env.ExpandNode(path)
			path = write.Output{Template: env.PublishedName, Options: env.SinkOptions, PipelineDir: env.Dir, IsScratch: !env.RunHasDataDir}.StagedTemplate()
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
		if err := diskio.CreateParent(path); err != nil {
			return nil, err
		}
		return write.OpenFile(write.FileConfigFor(path, env))
	},
}

// Outputs returns the output of a file sink on each node, or its only one. nodes has the values that {node} may have had.
func Outputs(template string, o connector.SinkOptions, pipeline, dir string, nodes []string) (outputs []write.Output) {
	if !strings.Contains(template, "{node}") {
		nodes = []string{""}
	}
	for _, node := range nodes {
		name := strings.ReplaceAll(template, "{node}", node)
		outputs = append(outputs, write.Output{Template: name, Options: o, Pipeline: pipeline, PipelineDir: dir})
	}
	return outputs
}

// InspectWritten describes the files that a file sink has written, or with isStaged, those in its hidden directories.
func InspectWritten(outputs []write.Output, isStaged bool) (all connector.WrittenFiles, _ error) {
	for _, output := range outputs {
		if isStaged {
			output.Template = output.StagedTemplate()
		}
		written, err := output.Inspect()
		if err != nil {
			return all, err
		}
		all.HasRecord, all.Missing = all.HasRecord || written.HasRecord, append(all.Missing, written.Missing...)
		all.Bytes, all.JournalDigest = all.Bytes+written.Bytes, all.JournalDigest+written.JournalDigest
	}
	return all, nil
}

// fileSinkTraits describes a file sink to the planner and to lint, without opening it.
func fileSinkTraits(path string, o connector.SinkOptions) connector.SinkTraits {
	// The sink stores a record twice (Repeats) only if another node takes over, and it holds a lock on its file while it is
	// open. Sample is an example of a path that it writes, against which glob patterns are tested. Shown is the destination
	// as the summary of a run displays it.
	t := connector.SinkTraits{Repeats: connector.DuplicatesOnOtherNode, Stores: connector.StoresText, Locks: true, File: path, Sample: path, Shown: path}
	t.ByLine = o.ProcessesEachLine(path) // it is a partitioned sink
	t.ReadsJSON = o.ReadsJSON(path)
	// A Parquet sink buffers records, and acks them long after it receives them.
	t.HoldsAcks = connector.IsParquet(path)
	if t.PerInput = fileseries.HasInput(path); t.PerInput {
		t.ByLine, t.Sample, t.Shown = true, fileseries.SampleName(path, time.Time{}), o.Series(path).Shown()
		return t
	}
	if t.HoldsAcks {
		// A Parquet sink collects rows in a hidden file before it publishes them. Acked rows remain there if the sink is killed
		// after its last ack. weir calls the function Delivered after the sink has closed, and it reports such rows as an error.
		t.Delivered = func(node string) error { return write.CheckNoHiddenOutput(strings.ReplaceAll(path, "{node}", node)) }
	}
	if series := o.Series(path); series.Rotates() || t.ByLine {
		t.Rotates = series.Rotates() || series.Numbered()
		t.Sample = fileseries.SampleName(path, time.Time{})
		t.Shown = series.Shown()
	} else if series.HasPlaceholder() {
		t.Warning = "has {date} or {n} in the name of its file, which are plain text without rotate: add rotate, as in rotate: {every: 24h}"
	}
	if !strings.Contains(path, "{node}") {
		// If the role has several nodes, they would write to the same file. Clash is the part of lint's message that names the
		// contested resource and the remedy.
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
		if err := perrecord.CheckFileName(o.Name); err != nil && !d.IsUnresolved(o.Name) {
			return d.Errorf(configkey.ValueOf(n, "name"), "name is %q: %v", configkey.Truncate(o.Name), err)
		}
		if fileformat.Of(o.Name) == fileformat.Parquet && !connector.IsParquet(o.Name) {
			return d.Errorf(n, "Parquet is compressed already: end the name with .parquet")
		}
		return nil
	},
	Traits: func(dir string, o connector.SinkOptions) connector.SinkTraits {
		// Build an example of a path that the sink writes, with "x" for each placeholder.
		sample := dir + "/" + placeholderRE.ReplaceAllString(strings.TrimPrefix(o.Name, "{dir}/"), "x")
		return connector.SinkTraits{Repeats: connector.DuplicatesOnOtherNode, Locks: true, Directory: dir, RecordName: o.Name, Sample: sample, Shown: dir}
	},
	Open: func(dir string, env connector.SinkEnv) (stream.Sink, error) {
		return perrecord.OpenDirectory(perrecord.DirectoryConfig{Path: env.ExpandNode(dir), Name: env.Name, Log: env.Log})
	},
}

// placeholderRE matches a placeholder in a name template, which each record fills in.
var placeholderRE = regexp.MustCompile(`\{[^}]*\}`)

// CheckObjectsDelivered is the trait Delivered of a sink of numbered objects.
func CheckObjectsDelivered(address string) error { return write.CheckObjectsDelivered(address) }
