package write

// This file infers the columns of a CSV or Parquet sink for which the user has declared none. The sink holds back its
// first rows as a sample, and infers the columns from all of them. Only then does it add them to their partitions, which
// buffer the rows for each file name. The columns therefore do not depend on how the rows were split into batches.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/connector"
	"weir/internal/connector/file/csvrows"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

const (
	// maxSampleLines is how many rows the columns are inferred from, unless a Flush comes first.
	maxSampleLines = 10_000
	// unboundedSampleTimeout is how long the first CSV rows wait for more to arrive if the input is unbounded.
	unboundedSampleTimeout = 5 * time.Second
	// boundedSampleTimeout stands for never: the sample of a bounded input ends when it is full, or when a Flush is needed.
	boundedSampleTimeout = 100 * 365 * 24 * time.Hour
	// maxValidatorBytes is the size up to which a validator serves further records. A new one costs more than a row does.
	maxValidatorBytes = 4 << 20
)

// rowSample holds the lines that wait for the columns to be inferred, and the partition name of each.
type rowSample struct {
	partitionNames, lines [][]byte
	buffers               *docbuffer.Set      // copies of those that lines refer to
	validator             connector.RowBuffer // what newValidator has last returned; may be nil
}

// newEncoding returns a new encoding for the sink, or nil for plain text. The encoding holds the columns, which the
// code also calls the schema.
func (s *partitionedSink) newEncoding() connector.Encoding {
	switch {
	case s.cfg.Encoding != nil: // Parquet
		return s.cfg.Encoding()
	case s.cfg.CSV:
		names, _ := s.cfg.HeaderNames() // the CSV columns from the sink's "header" key, which was validated when the sink started
		e := csvrows.New(names)
		e.KeepFormulas = s.cfg.KeepFormulas // Unless this is set, values that a spreadsheet would run as formulas are escaped.
		e.OnFormulaEscaped, e.KeepsLines = s.warnFormulaEscaped, s.cfg.KeepsLines
		if s.cfg.Tabs {
			e.Separator = '\t'
		}
		return e
	}
	return nil
}

// loadInputTables finds out the types of the input, if a Parquet sink has yet to choose its columns. The manifest stores
// the chosen columns, so a resumed run does not need the input for that.
func (s *partitionedSink) loadInputTables(ctx context.Context) (err error) {
	if !s.inferringColumns || s.hasInputTables || !s.cfg.InputTypes || s.cfg.InputTables == nil {
		return nil
	}
	s.inputTables, err = s.cfg.InputTables(ctx, connector.MaxDescribedFiles)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil:
		return &stream.ConfigError{Err: fmt.Errorf("types: input needs to see the input from the sink's node (%v): "+
			"run the sink on a node that can, or set types: infer", err)}
	}
	for i := range s.inputTables {
		s.inputTables[i].Rows = s.cfg.Rows
	}
	s.hasInputTables = true
	return nil
}

// chooseSchema gives the sink its final columns.
func (s *partitionedSink) chooseSchema(lines [][]byte, buffers *docbuffer.Set) error {
	defer s.refreshSchema()
	if s.adoptedSchemaFrom == "" && s.buildsOwnFiles() {
		s.openColumns()
	}
	if e, ok := s.encoding.(connector.SharingEncoding); ok && s.cfg.InputTap != "" { // The first output of {input} sets the columns of all.
		e.ShareColumns()
	}
	if e, ok := s.encoding.(connector.FileEncoding); ok {
		return e.ChooseSchema(lines, buffers, s.inputTables, s.cfg.Log.With("role", s.cfg.Role))
	}
	s.encoding.InferSchema(lines, buffers)
	return nil
}

// refreshSchema updates inferringColumns and the CSV header. Call it whenever the encoding may have gained its columns.
func (s *partitionedSink) refreshSchema() {
	s.inferringColumns = s.encoding != nil && !s.cfg.GetsSlices && s.encoding.Schema() == nil
	if e, ok := s.encoding.(*csvrows.Encoding); ok {
		s.format = s.format.WithCSVHeader(e.HeaderLine())
	}
}

// newValidator returns a throwaway row buffer whose only purpose is to find out which lines of a record are rejected.
// If the sink's columns are not known yet, the buffer gets provisional ones that are inferred from the record itself.
// A line that does not even fit those is rejected, and stays out of the sample.
func (s *partitionedSink) newValidator(r *stream.Record) connector.RowBuffer {
	if !s.inferringColumns {
		return s.newRowBuffer()
	}
	var lines [][]byte
	buffers := r.Buffers
	// The record may have only empty objects, {}, which yield no columns. They are valid if another row provides columns, so
	// include a row from the sample.
	if len(s.sample.lines) > 0 {
		lines = append(lines, s.sample.lines[0])
		buffers = docbuffer.Union(buffers, s.sample.buffers.UsedBy(lines[0]))
	}
	for _, line := range linesOf(r, true) { // true: columns are read from JSON
		if !jsonl.IsBlank(line) {
			lines = append(lines, line)
		}
	}
	last := s.sample.validator
	isReusable := last != nil && last.Size() < maxValidatorBytes
	if !isReusable || !areFlatRowsOf(last, lines[min(1, len(s.sample.lines)):], buffers) {
		provisional := s.newEncoding()
		provisional.InferSchema(lines, buffers)
		s.sample.validator = connector.NewValidator(provisional)
	}
	return s.sample.validator
}

// areFlatRowsOf reports whether all lines fit a validator, and so need no inference to prove that they are valid. Nested
// objects always do, because a provisional JSON column would hide a duplicate field in them.
func areFlatRowsOf(rows connector.RowBuffer, lines [][]byte, buffers *docbuffer.Set) bool {
	return !slices.ContainsFunc(lines, func(line []byte) bool { return bytes.Count(line, []byte("{")) != 1 || rows.Add(line, buffers) != nil })
}

// addToSample validates a line and adds it to the sample. A full sample triggers the inference. An error means that the
// line is rejected.
func (s *partitionedSink) addToSample(validator connector.RowBuffer, name, line []byte, buffers *docbuffer.Set) error {
	if err := validator.Add(line, buffers); err != nil {
		return err
	}
	s.sample.partitionNames = append(s.sample.partitionNames, bytes.Clone(name))
	s.sample.lines = append(s.sample.lines, bytes.Clone(line))
	used := buffers.UsedBy(line).Clone()
	s.sample.buffers = s.sample.buffers.With(used)
	s.bufferedBytes += len(name) + len(line) + used.Bytes()
	if len(s.sample.lines) == maxSampleLines {
		s.inferAndDrainSample()
	}
	return nil
}

// inferAndDrainSample determines the columns from the sample, and then moves the sampled lines to their partitions.
func (s *partitionedSink) inferAndDrainSample() {
	sample, now := s.sample, time.Now()
	if len(sample.lines) == 0 {
		return
	}
	// The first line of an existing file need not be a header if the sink writes lines of text.
	if isText := s.cfg.KeepsLines && !csvrows.HasJSONObject(sample.lines); isText {
		s.matchesExistingSchema = true
	} else if s.fatalErr == nil && s.needsSampleToChooseSchema() {
		s.fatalErr = s.adoptExistingSchema(context.Background()) // The call only reads a local file.
	}
	s.sample = rowSample{}
	s.bufferedBytes = 0
	if s.inferringColumns {
		if err := s.chooseSchema(sample.lines, sample.buffers); err != nil {
			s.fatalErr = &stream.ConfigError{Err: err}
			return
		}
	}
	// Only for Parquet files and objects with unbounded input did the sample have the usual flush deadline.
	if !s.immutableFiles || !s.cfg.Endless {
		s.flushAt = s.flushDeadline(now)
	}
	for i, line := range sample.lines {
		if err := s.addLine(sample.partitionNames[i], line, sample.buffers, now); err != nil {
			s.fatalErr = &stream.ConfigError{Err: s.explainSampleMismatch(err, sample.buffers != nil)}
			if s.cfg.InputTypes {
				s.fatalErr = badRowError{s.fatalErr}
			}
			return
		}
	}
}

// badRowError gives the error for a sampled row the exit code that a later row would cause: EX_DATAERR.
type badRowError struct{ error }

func (e badRowError) Unwrap() error { return e.error }
func (badRowError) ExitCode() int   { return 65 }

// needsSampleToChooseSchema reports whether the sink must see the sample before it can adopt the columns of an existing
// file. The sink prefers that to inferring the columns, but the file must not be one that this run overwrites. Some runs
// overwrite exactly those files for which they have rows, and only the sample shows which files those are. With
// `csv: auto`, only the sample shows whether there are columns at all.
func (s *partitionedSink) needsSampleToChooseSchema() bool {
	files, isLocal := s.target.(*partitionedFileSink)
	return s.cfg.KeepsLines || isLocal && files.replacesExistingFiles()
}

// explainSampleMismatch explains why a sampled row does not fit the columns that were finally chosen.
func (s *partitionedSink) explainSampleMismatch(err error, hasBuffers bool) error {
	switch {
	case s.adoptedSchemaFrom != "", s.cfg.InputTypes && !s.inferringColumns: // The types were not inferred from the sample.
		return s.withSchemaAdvice(err)
	// There are still no columns. With the key "hive", a field that appears in a directory name, as in app=web, is left out of
	// the files, and that applied to all fields.
	case s.inferringColumns:
		return errors.New("hive leaves its first rows no field for the files: add one, or remove hive")
	case hasBuffers: // Not even a JSON column holds both bytes and numbers.
		return fmt.Errorf("no columns fit all of its first rows: %w", err)
	}
	return fmt.Errorf("its first rows have too many different fields: %w", err)
}

// PartitionedRejectFunc returns a function that predicts, without storing anything, which lines a sink with this
// configuration would reject. It infers the columns just as the sink would, and retains no rows after that.
func PartitionedRejectFunc(cfg PartitionedConfig) (connector.RejectFunc, error) {
	s := newPartitionedSink(cfg, cfg.Template)
	if !cfg.Endless && !cfg.Append && !cfg.Series(cfg.Template).Numbered() {
		s.target = new(memoryTarget) // The columns may widen.
	}
	return func(r *stream.Record) stream.FailedLines {
		// Buffer the lines as a real write would, which records the bad ones in s.rejected. Nothing is ever flushed.
		s.addSequentially([]stream.Record{*r}, time.Now())
		failed := s.rejectedLines[r.ID]
		clear(s.rejectedLines)
		if !s.inferringColumns {
			s.resetBuffers()
		}
		if s.fatalErr != nil {
			return stream.FailedLines{{Body: r.Body, Err: errors.New(s.fatalErr.Error())}}
		}
		return failed
	}, s.start(context.Background())
}
