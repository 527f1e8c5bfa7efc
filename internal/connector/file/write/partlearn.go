package write

// This file has how a sink learns its columns: it holds its first rows back, however they are cut into batches.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/connector"
	"weir/stream"
)

const (
	// learnLines is of how many rows the columns are learned, unless a Flush comes first.
	learnLines = 10_000
	// learnEndless is how long the first rows of CSV wait for more if the input never ends.
	learnEndless = 5 * time.Second
)

// firstRows are the lines that wait for the columns, and the names of their partitions.
type firstRows struct{ names, lines [][]byte }

// newEncoding returns nil for text. start has checked the header.
func (s *parts) newEncoding() connector.Encoding {
	switch {
	case s.cfg.Encoding != nil:
		return s.cfg.Encoding()
	case s.cfg.CSV:
		names, _ := s.cfg.HeaderNames()
		e := newCSV(names)
		e.keepsFormulas = s.cfg.KeepFormulas
		e.guarded = s.warnOfFormula
		return e
	}
	return nil
}

// noteColumns is called when the encoding may have got its columns.
func (s *parts) noteColumns() {
	s.learning = s.encoding != nil && s.encoding.Schema() == nil
	if e, ok := s.encoding.(*csvEncoding); ok {
		s.format.header = FormatOf("", e.header()).header
		s.format.quoted = true
	}
}

// trial returns rows that only tell which lines of a record are refused. While the sink learns, those are the lines that do not
// even fit columns which are made for them.
func (s *parts) trial(r *stream.Record) connector.RowBuffer {
	if !s.learning {
		return s.newRows()
	}
	var lines [][]byte
	if len(s.first.lines) > 0 { // A row without fields needs the columns of another.
		lines = append(lines, s.first.lines[0])
	}
	for line := range bytes.SplitSeq(r.Body, newline) {
		if !jsonl.IsBlank(line) {
			lines = append(lines, line)
		}
	}
	e := s.newEncoding()
	e.InferSchema(lines)
	return e.NewRowBuffer()
}

// hold keeps one of the first rows. An error is about the line.
func (s *parts) hold(trial connector.RowBuffer, name, line []byte) error {
	if err := trial.Add(line); err != nil {
		return err
	}
	s.first.names = append(s.first.names, bytes.Clone(name))
	s.first.lines = append(s.first.lines, bytes.Clone(line))
	s.bytes += len(name) + len(line)
	if len(s.first.lines) == learnLines {
		s.learn()
	}
	return nil
}

// learn takes the columns from the first rows, and adds these to their partitions.
func (s *parts) learn() {
	first, now := s.first, time.Now()
	if len(first.lines) == 0 {
		return
	}
	if s.inheritsLate() {
		s.broken = cmp.Or(s.broken, s.inherit(context.Background())) // It reads a local file.
	}
	s.first = firstRows{}
	s.bytes = 0
	if s.learning {
		s.encoding.InferSchema(first.lines)
		s.noteColumns()
	}
	if !s.complete {
		s.due = s.dueOf(now)
	}
	for i, line := range first.lines {
		if err := s.add(first.names[i], line, now); err != nil {
			s.broken = &stream.ConfigError{Err: s.unlearnable(err)}
			return
		}
	}
}

// inheritsLate reports whether only the first rows tell which earlier outputs stay.
func (s *parts) inheritsLate() bool {
	files, local := s.target.(*partFiles)
	return local && files.replaces()
}

// unlearnable explains why one of the first rows does not fit the columns.
func (s *parts) unlearnable(err error) error {
	switch {
	case s.inherited != "":
		return s.advise(err)
	case s.learning:
		return errors.New("hive leaves its first rows no field for the files: add one, or leave hive out")
	}
	return fmt.Errorf("its first rows have too many different fields: %w", err)
}

// PartitionedRejectFunc returns those of such a sink. It learns its columns as the sink would, and keeps no rows after that.
func PartitionedRejectFunc(cfg PartitionedConfig) (connector.RejectFunc, error) {
	s := newParts(cfg, cfg.Template)
	return func(r *stream.Record) stream.FailedLines {
		s.addEach([]stream.Record{*r}, time.Now())
		failed := s.refused[r.ID]
		clear(s.refused)
		if !s.learning {
			s.empty()
		}
		if s.broken != nil {
			return stream.FailedLines{{Body: r.Body, Err: errors.New(s.broken.Error())}}
		}
		return failed
	}, s.start(context.Background())
}
