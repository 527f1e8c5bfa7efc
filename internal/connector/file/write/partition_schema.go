package write

// This file keeps the schema consistent across all files or objects that a CSV or Parquet sink writes, its outputs, so
// that query engines can read them as one table. A sink without declared columns adopts those of the newest existing
// output instead of inferring its own. A sink whose columns differ from that output's logs a warning.
//
// A partitionedSink names its outputs by a template such as out/{json:app}/{n}.csv, in which {json:app} stands for the
// row's field "app", and {n} for a running number. Here a partition is the set of rows that get the same name, and a
// series is all the files that one template produces. The sink's target is its storage: local files, an object store or
// a pipe.

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/internal/failure/reasoncode"
	"weir/stream"
)

// An InspectFunc reads an output of an earlier run. file is valid only during the call.
type InspectFunc func(name string, file *io.SectionReader) error

// existingSchema returns the schema and the name of the newest output that this run will not replace. The schema is nil
// if there is no such output. An unreadable output is treated the same way, with a warning.
func (s *partitionedSink) existingSchema(ctx context.Context) (schema []byte, name string, _ error) {
	e, ok := s.encoding.(connector.SeriesEncoding)
	if !ok || s.target == nil {
		return nil, "", nil
	}
	err := s.target.inspectNewest(ctx, func(path string, file *io.SectionReader) (err error) {
		name = path
		schema, err = e.SchemaOf(path, file)
		return err
	})
	if err != nil && name != "" && ctx.Err() == nil {
		s.cfg.Log.Warn("the columns of an earlier file cannot be reused, so new files may have different ones", "file", name, "err", err)
		return nil, "", nil
	}
	return schema, name, err
}

// adoptExistingSchema gives the sink the columns of its existing outputs, if there are any, so that it need not infer
// them.
func (s *partitionedSink) adoptExistingSchema(ctx context.Context) error {
	schema, name, err := s.existingSchema(ctx)
	if err != nil {
		return err
	}
	s.matchesExistingSchema = true
	if schema == nil {
		return nil
	}
	s.adoptedSchemaFrom = name
	err = s.encoding.RestoreSchema(schema)
	s.refreshSchema()
	s.matchesExistingSchema = !s.inferringColumns // With `types: input`, the input's types still take precedence.
	return err
}

// adviceForNewSchema returns the advice for a user who wants outputs with different columns.
func (s *partitionedSink) adviceForNewSchema() string {
	if _, isLocal := s.target.(*partitionedFileSink); isLocal {
		return "write to a new directory, or run --from-start, which deletes the written files"
	}
	return "write below a new prefix"
}

// withSchemaAdvice extends the error for a line that does not fit the inferred columns. If the sink writes several
// files, declaring the columns is not enough, because the existing files keep the old ones.
func (s *partitionedSink) withSchemaAdvice(err error) error {
	// The advice does not apply to a sink without a target, nor to one that writes a single file. The latter has a template
	// without placeholders, which equals its own constant prefix.
	if s.target == nil || (fileseries.Series{Name: s.cfg.Template}).Prefix() == s.cfg.Template ||
		reasoncode.Of(err) != reasoncode.InferredSchema {
		return err
	}
	if s.adoptedSchemaFrom != "" {
		return fmt.Errorf("%w; files such as %s keep their columns, so also %s", err, s.adoptedSchemaFrom, s.adviceForNewSchema())
	}
	return fmt.Errorf("%w; written files keep their columns, so also %s", err, s.adviceForNewSchema())
}

// checkSchema runs once, before the first rows are stored. It reports columns and directory names that would keep other
// tools from reading all files as one table.
func (s *partitionedSink) checkSchema(ctx context.Context) error {
	if s.schemaChecked || s.encoding == nil || s.inferringColumns || len(s.dirty) == 0 { // dirty holds the partitions that have buffered rows.
		return nil
	}
	// The name of a directory can hold a column's value, as in out/app=web/. With the sink's setting `hive: true`, such a
	// column must not be in the files as well.
	column := s.findDuplicatedColumn()
	if column != "" && s.cfg.Hive {
		return &stream.ConfigError{Err: fmt.Errorf("the output has the column %s, which hive leaves out: set hive: false, or %s", column, s.adviceForNewSchema())}
	}
	if !s.matchesExistingSchema { // adoptExistingSchema has not already matched the columns to existing outputs.
		schema, name, err := s.existingSchema(ctx)
		if err != nil {
			return err
		}
		if schema != nil && !bytes.Equal(schema, s.encoding.Schema()) {
			s.cfg.Log.Warn("new files get different columns or types from the existing ones, but readers expect one schema", "file", name,
				"remedy", s.adviceForNewSchema())
		}
	}
	s.schemaChecked = true
	if column != "" {
		s.cfg.Log.Warn("a column is both in the files and in the names of their directories, which pyarrow and pandas reject", "column", column,
			"remedy", "set hive: true on the sink, with a new directory or --from-start")
	}
	hiddenKey := slices.IndexFunc(s.hiveLayout.Keys, func(key string) bool { return key[0] == '_' || key[0] == '.' })
	if hiddenKey >= 0 {
		s.cfg.Log.Warn("pyarrow and Spark skip directories that begin with an underscore or a dot",
			"key", s.hiveLayout.Keys[hiddenKey], "remedy", "choose another key")
	}
	return nil
}

// inspectNewest implements partitionTarget. It also considers the files that other nodes write from the same template,
// and ignores the files that this run is about to replace.
func (s *partitionedFileSink) inspectNewest(_ context.Context, inspect InspectFunc) error {
	m := &s.manifest
	// A sink that writes only one file has its name in singleName. Appending to that file compares the columns anyway, so
	// there is only one reason to inspect it here: to adopt its columns instead of inferring them.
	if s.singleName != "" && (!s.inferringColumns || s.keepsPreviousFiles() || !m.disk.Exists(s.pathOf(s.singleName))) {
		return nil
	}
	// In cfg.Template, {node} has been replaced with this node's name, whereas cfg.OnAllNodes still has that placeholder.
	// Rewrite it as {json:node}, which stands for an arbitrary value, so that the files of every node match.
	fullSeries := fileseries.Series{Name: strings.ReplaceAll(cmp.Or(s.cfg.OnAllNodes, s.cfg.Template), "{node}", "{json:node}")}
	dir, relName := splitTemplate(fullSeries)
	names := fileseries.Series{Name: relName}
	found := []string{relName}
	if fullSeries.Prefix() != fullSeries.Name {
		found = m.disk.ListSeries(dir, names)
	}
	replaced := s.pathsToReplace()
	numberOf := names.Numbers() // extracts {n}, the running number, from a name
	path, highest := "", int64(-1)
	for _, name := range found {
		candidate, n := filepath.Join(dir, name), numberOf(name)
		_, written := m.Files[xxh3.HashString(name)] // the manifest lists the files that this sink has written
		// A template such as {json:app}.csv also matches unrelated files. Accept only a file that has a running number, is in
		// the manifest, or is the sink's only file.
		isOwn := n > 0 || written || s.singleName != ""
		if isOwn && !replaced[candidate] && (n > highest || n == highest && candidate > path) {
			path = candidate
			highest = n
		}
	}
	if path == "" {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil // A consumer may have moved the file away.
	}
	defer f.Close() // The file is only read.
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return inspect(path, io.NewSectionReader(f, 0, info.Size()))
}

// replacesExistingFiles reports whether this run replaces each file of an earlier run for which it has lines.
func (s *partitionedFileSink) replacesExistingFiles() bool {
	// With a running number, a run never reuses a name. Otherwise manifest.Start is the policy for a file of an earlier run,
	// and "" means that the run appends to it.
	return !s.hasRunningNumber && s.manifest.Start != "" && !s.cfg.Append
}

// pathsToReplace returns the paths of the files that the buffered rows will replace.
func (s *partitionedFileSink) pathsToReplace() map[string]bool {
	paths := make(map[string]bool)
	if !s.replacesExistingFiles() {
		return paths
	}
	// The sample is the first rows, which are buffered to infer the columns.
	for _, name := range s.sample.partitionNames {
		paths[s.pathOf(s.hiveLayout.EscapeForReaders(string(name)))] = true // The file on disk has the escaped form of the name.
	}
	for _, p := range s.dirty {
		paths[s.pathOf(p.name)] = true
	}
	return paths
}

func (s *partitionedObjectSink) inspectNewest(ctx context.Context, inspect InspectFunc) error {
	return s.objects.InspectNewest(ctx, inspect)
}

func (s *csvStreamSink) inspectNewest(context.Context, InspectFunc) error { return nil }
