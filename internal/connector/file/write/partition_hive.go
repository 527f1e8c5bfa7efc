package write

// This file supports Hive-style partitioning, in which directories are named key=value, as in out/app=web/1.parquet.
// Query engines read such a tree as one table, with a column for each key. If the sink has the option "hive" in the
// pipeline file, it omits those columns from the files themselves.

import (
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"weir/internal/base/hivepath"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/internal/record/docbuffer"
)

// hiveLayoutOf returns the key=value directories of a sink's path template. perLineSuffix is the end of that template,
// whose placeholders the sink expands for each line.
func hiveLayoutOf(cfg PartitionedConfig, perLineSuffix string) hivepath.Layout {
	prefix := strings.TrimSuffix(cfg.Template, perLineSuffix)
	// Directories above cfg.Dir, which holds the pipeline file, do not count. NewLayout needs the suffix with a * in place
	// of each placeholder, which is what Series.Shown returns.
	return hivepath.NewLayout(hivepath.TrimBaseDir(cfg.Dir, prefix), fileseries.Series{Name: perLineSuffix}.Shown())
}

// routeLine returns the name of the output partition that a line belongs to, and the row to write there. The name is the
// sink's path template, expanded for the line. With the option "hive", the row lacks the fields that the directory names
// hold. An error means that the line is rejected.
func (s *partitionedSink) routeLine(nameExpander *fileseries.NameExpander, line []byte, buffers *docbuffer.Set, now time.Time) (name, row []byte, _ error) {
	name, err := nameExpander.NameWithBuffers(line, buffers, now)
	if err == nil && s.cfg.Hive && buffers != nil {
		line, err = docbuffer.AppendTextOfFields(nil, line, buffers, func(name string) bool { return slices.Contains(s.hiveLayout.Keys, name) })
	}
	if err != nil || !s.cfg.Hive {
		return name, line, err
	}
	if s.hiveLayout.StoresEmptyAsNull(name, line) {
		s.warnings.emptyValueOnce.Do(func() {
			s.cfg.Log.Warn("a directory's value cannot be empty, so an empty string is stored as null", "role", s.cfg.Role, "name", string(name))
		})
	}
	row, err = s.hiveLayout.OmitColumns(name, line)
	return name, row, err
}

// readsFields reports whether the result of routeLine depends on the fields of the line.
func (s *partitionedSink) readsFields() bool { return s.cfg.Hive || s.nameExpander.ReadsJSON() }

// findDuplicatedColumn returns a column that is both in the files and in the directory names, or "" if there is none.
// With the option "hive", such a column is a configuration error.
func (s *partitionedSink) findDuplicatedColumn() string {
	e, ok := s.encoding.(connector.SeriesEncoding) // implemented by the encodings that have columns: CSV and Parquet
	if !ok {
		return ""
	}
	i := slices.IndexFunc(s.hiveLayout.Keys, e.HasColumn)
	if i < 0 {
		return ""
	}
	return s.hiveLayout.Keys[i]
}

// warnOfEmptyValueDirs warns of a directory such as app=, which releases up to 0.5.0 made for an empty string.
func (s *partitionedFileSink) warnOfEmptyValueDirs() {
	parts := strings.SplitAfter(s.series.Shown(), "=*/")
	for i := 1; i < len(parts); i++ {
		pattern := strings.TrimSuffix(strings.Join(parts[:i], ""), "*/")
		if found, _ := fs.Glob(os.DirFS(s.pathOf(".")), pattern); len(found) > 0 { // An invalid pattern matches nothing.
			s.cfg.Log.Warn("Spark cannot read a lake that has a directory with an empty value", "role", s.cfg.Role, "directory", s.pathOf(found[0]),
				"remedy", "move its files, under unused names, to "+s.pathOf(found[0])+"__HIVE_DEFAULT_PARTITION__, and remove it")
			return
		}
	}
}

// HiveKeys returns the keys of the key=value directories in a sink's name template. dir is the directory of the
// pipeline file; directories above it are ignored.
func HiveKeys(dir, template string) []string {
	return hivepath.NewLayout("", fileseries.Series{Name: hivepath.TrimBaseDir(dir, template)}.Shown()).Keys
}
