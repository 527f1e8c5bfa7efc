package write

// This file adapts a partitioned Parquet sink to `records: table`. Its records are then slices, which are small Parquet files.
// They use the same buffers, flushes and manifest as lines, with a connector.SliceEncoding that combines them.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"weir/internal/base/gctune"
	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/record/tableslice"
	"weir/stream"
)

// rejectSlices returns an error if a sink that was opened for lines gets slices, as after an edit of a running pipeline.
func rejectSlices(records []stream.Record) error {
	if slices.ContainsFunc(records, func(r stream.Record) bool { return tableslice.IsMarked(r.Body, r.Header) }) {
		return &stream.ConfigError{Err: errors.New("it gets slices of a table, but its node was started for lines: " +
			"start the node again with the pipeline's file")}
	}
	return nil
}

// addSlices buffers the rows of the records, and records which rows were rejected.
func (s *partitionedSink) addSlices(records []stream.Record, now time.Time) {
	gctune.LimitHeapGrowth() // Slices make up most of the heap.
	for i := 0; i < len(records) && s.fatalErr == nil; i++ {
		r := &records[i]
		outputs, failed, err := s.divideRecord(r, now)
		s.rejectedLines[r.ID] = failed
		if err != nil {
			s.fatalErr = badRowError{&stream.ConfigError{Err: err}}
		}
		for _, output := range outputs {
			if err := s.addRows(output, now); err != nil {
				s.fatalErr = &stream.ConfigError{Err: fmt.Errorf("%s: %w", describeSlice(r), err)}
				break
			}
		}
	}
}

func describeSlice(r *stream.Record) string {
	if info, ok := tableslice.Of(r.Body, r.Header); ok {
		return "the slice with " + info.String()
	}
	return "a record of lines"
}

// divideRecord returns the rows of a record for each partition, and those that cannot be stored.
func (s *partitionedSink) divideRecord(r *stream.Record, now time.Time) (_ []connector.NamedRows, failed stream.FailedLines, _ error) {
	info, isSlice := tableslice.Of(r.Body, r.Header)
	if !isSlice {
		return s.divideLines(r, now)
	}
	nameOf := func(line []byte) (string, error) {
		name, _, err := s.routeLine(s.nameExpander, line, nil, now)
		return string(name), err
	}
	router := connector.RowRouter{NameOf: nameOf, Reject: func(index int, slice []byte, err error) {
		row := tableslice.Info{Rows: 1, FirstRow: info.FirstRow + int64(index), File: info.File}
		failed = append(failed, stream.FailedLine{Index: index, Body: slice, Header: tableslice.Mark(slice, nil, row), Err: fmt.Errorf("%v: %w", row, err)})
	}}
	if !s.readsFields() {
		router.NameOf = nil
		router.Name, _ = nameOf(nil) // Only a field can be wrong.
	}
	outputs, err := s.encoding.(connector.SliceEncoding).Divide(r.Body, describeSlice(r), router)
	return outputs, failed, err
}

// divideLines is divideRecord for JSON lines. It encodes them as slices, with the declared columns or with inferred ones.
func (s *partitionedSink) divideLines(r *stream.Record, now time.Time) (outputs []connector.NamedRows, failed stream.FailedLines, _ error) {
	sliceEncoding := s.encoding.(connector.SliceEncoding)
	encoding := sliceEncoding.LineEncoding()
	if encoding.Schema() == nil {
		var rows [][]byte
		s.forEachRow(r, now, func(_, row []byte) error {
			rows = append(rows, slices.Clone(row))
			return nil
		})
		encoding.InferSchema(rows, r.Buffers)
	}
	var names []string
	buffers := make(map[string]connector.RowBuffer)
	failed = s.forEachRow(r, now, func(name, row []byte) error {
		if buffers[string(name)] == nil {
			names, buffers[string(name)] = append(names, string(name)), encoding.NewRowBuffer()
		}
		return buffers[string(name)].Add(row, r.Buffers)
	})
	for _, name := range names {
		if buffers[name].Size() == 0 {
			continue
		}
		slice, err := buffers[name].Finish()
		var misfit error
		var divided []connector.NamedRows
		if err == nil {
			router := connector.RowRouter{Name: name, Reject: func(_ int, _ []byte, err error) { misfit = cmp.Or(misfit, err) }}
			divided, err = sliceEncoding.Divide(slice, describeSlice(r), router)
		}
		if err := cmp.Or(err, misfit); err != nil {
			return nil, nil, err
		}
		outputs = append(outputs, divided...)
	}
	return outputs, failed, nil
}

// addRows buffers rows in their partition. An error means that their types conflict with those of earlier rows.
func (s *partitionedSink) addRows(output connector.NamedRows, now time.Time) error {
	files, isLocal := s.target.(*partitionedFileSink)
	_, isObject := s.target.(*partitionedObjectSink)
	if output.Count == 0 && (isObject || isLocal && files.hasRunningNumber) { // A series needs no file without rows.
		return nil
	}
	p := s.getOrCreatePartition([]byte(output.Name), now)
	if p == nil {
		return nil
	}
	size := output.Rows.Size()
	if n := len(p.buffers); n == 0 || !s.hasCapacity(p.buffers[n-1], size) {
		p.buffers = append(p.buffers, s.newRowBuffer())
	}
	s.bufferedBytes += size
	s.markDirty(p, now)
	// A large slice gains nothing by waiting for others, and its ack lets the tap send the next one.
	if isLocal && files.hidesUntilClose() && tableslice.IsLarge(output.Count, 0) {
		s.flushAt = now
	}
	return s.encoding.(connector.SliceEncoding).Combine(p.buffers[len(p.buffers)-1], output.Rows)
}

// encodingFor returns the encoding that adds rows to the existing file of a partition. Slices may widen the types of that
// file unless it is published: unless readers could have taken it for complete.
func (s *partitionedFileSink) encodingFor(p *partition) connector.FileEncoding {
	continuesEarlierRun := s.manifest.Start == "" && s.manifest.disk.Exists(s.pathOf(p.name))
	if e, ok := s.encoding.(connector.SliceEncoding); ok && (!s.hidesUntilClose() || continuesEarlierRun) {
		return e.ForPublishedFile()
	}
	return s.encoding.(connector.FileEncoding)
}

// sealHidden completes the hidden files, so that they can be published. Like a Flush, it first records their sizes, to which
// a crash rolls them back.
func (s *partitionedFileSink) sealHidden() error {
	m := &s.manifest
	if s.cfg.SealingSuffix == nil {
		return nil
	}
	for name := range m.Hidden {
		hidden := s.manifest.hiddenName(name)
		if !m.disk.Exists(s.pathOf(hidden)) { // The file was published before a crash.
			continue
		}
		err := diskio.WithFile(m.disk, s.pathOf(hidden), func(f diskio.File, size int64) error {
			suffix, err := s.cfg.SealingSuffix(io.NewSectionReader(f, 0, size))
			if err != nil || suffix == nil {
				return err
			}
			m.Undo = map[string]int64{hidden: size}
			if err := m.save(); err != nil {
				return err
			}
			if _, err := f.WriteAt(suffix, size); err != nil {
				return err
			}
			return f.Sync()
		})
		if err != nil {
			return err
		}
	}
	m.Undo = nil // A file that is rolled back before it is renamed is only sealed again.
	return nil
}

// emptyFile returns the output of a sink that has received no rows. Without declared columns, slices would have had those
// of the input, as far as is known.
func (s *partitionedFileSink) emptyFile(ctx context.Context) ([]byte, error) {
	if !s.cfg.GetsSlices || s.cfg.InputTables == nil || len(s.cfg.Columns) > 0 && !s.cfg.InputTypes {
		return s.newRowBuffer().Finish()
	}
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	tables, _ := s.cfg.InputTables(ctx, 1)                                            // This node need not be able to see the input.
	_ = s.encoding.(connector.FileEncoding).ChooseSchema(nil, nil, tables, s.cfg.Log) // Without rows, inputs that disagree do no harm.
	return s.newRowBuffer().Finish()
}

// describeTimeout limits how long a sink that can do without the input's types waits for them.
const describeTimeout = 5 * time.Second
