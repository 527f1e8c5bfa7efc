package write

// This file has what a sink does so that others can read its directories as one table.

import (
	"slices"
	"strings"
	"time"

	"weir/internal/base/hivepath"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
)

// layoutOf returns the layout of a sink whose names are the end of its template.
func layoutOf(cfg PartitionedConfig, name string) hivepath.Layout {
	above := strings.TrimSuffix(cfg.Template, name)
	return hivepath.NewLayout(hivepath.TrimBaseDir(cfg.Dir, above), fileseries.Series{Name: name}.Shown())
}

// place returns the name of a line's partition, and the row that is written there. An error is about the line.
func (s *parts) place(namer *fileseries.Namer, line []byte, now time.Time) (name, row []byte, _ error) {
	name, err := namer.Name(line, now)
	if err != nil || !s.cfg.Hive {
		return name, line, err
	}
	row, err = s.layout.OmitColumns(name, line)
	return name, row, err
}

// readsFields reports whether lines may differ in what place does with them.
func (s *parts) readsFields() bool { return s.cfg.Hive || s.namer.ReadsJSON() }

// doubled returns a column that both the files and the directories have; "": there is none.
func (s *parts) doubled() string {
	e, ok := s.encoding.(connector.SeriesEncoding)
	if !ok {
		return ""
	}
	i := slices.IndexFunc(s.layout.Keys, e.HasColumn)
	if i < 0 {
		return ""
	}
	return s.layout.Keys[i]
}

// HiveKeys returns the columns that the directories of a sink's name hold. dir is that of the pipeline file.
func HiveKeys(dir, name string) []string {
	return hivepath.NewLayout("", fileseries.Series{Name: hivepath.TrimBaseDir(dir, name)}.Shown()).Keys
}
