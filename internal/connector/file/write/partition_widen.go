package write

// Inferred columns stay open while a finite run builds its files, so a late field or fraction is written like an early one:
//
//  1. A line that does not fit gives the sink a wider encoding. The rows that are already buffered keep the narrower one.
//     Further lines wait as text, since the columns may widen many times more.
//  2. The next Flush first commits a converted copy of each file of the run, together with the new columns.
//  3. It then converts the buffered rows, and stores them as usual.
//
// Between two commits, all files therefore have the columns of the manifest. A run that reaches the end of its input ends this,
// since a reader may then rely on the columns.

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"syscall"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/file/csvrows"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/textformat"
	"weir/internal/failure/reasoncode"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

const (
	// conversionChunkBytes is how much text of a converted CSV file is written at a time, as one compressed frame.
	conversionChunkBytes = 1 << 20
	// maxWidenings limits the late rows that add or change columns. Each costs as much as all columns do, so names that are
	// really data, such as IDs, would take quadratic time.
	maxWidenings = 2000
)

// A columnState says whether the columns in a manifest may widen. The values are stored.
type columnState string

const (
	columnsClosed columnState = ""
	columnsOpen   columnState = "open" // until Output.CloseColumns
	// columnsOpenWhileStaged lasts until the run publishes the hidden directory with the manifest.
	columnsOpenWhileStaged columnState = "staged"
)

// openState returns the state that the sink's columns have while they are open.
func (s *partitionedSink) openState() columnState {
	if s.cfg.PublishedName != "" {
		return columnsOpenWhileStaged
	}
	return columnsOpen
}

// buildsOwnFiles reports whether the sink's files hold only rows of the present run, which is finite, so that their columns may widen.
func (s *partitionedSink) buildsOwnFiles() bool {
	isFinite := !s.cfg.Endless && !s.cfg.Keep
	switch target := s.target.(type) {
	case *partitionedFileSink:
		return isFinite && target.replacesExistingFiles()
	case *memoryTarget:
		return true
	}
	return false
}

// openColumns lets the encoding widen its columns.
func (s *partitionedSink) openColumns() {
	if e, ok := s.encoding.(connector.WideningEncoding); ok {
		e.AllowWidening()
		s.hasOpenColumns = true
	}
}

// mayWidenFor reports whether wider columns might hold a line that was rejected with err, which may be nil.
func (s *partitionedSink) mayWidenFor(err error) bool {
	return err != nil && s.hasOpenColumns && reasoncode.Of(err) == reasoncode.InferredSchema && s.buildsOwnFiles()
}

// addWidening is addToPartition, except that it widens the columns for the line if that helps. It may change all partitions.
func (s *partitionedSink) addWidening(p *partition, line []byte, buffers *docbuffer.Set) (addedBytes int, _ error) {
	addedBytes, err := s.addToPartition(p, line, buffers)
	if !s.mayWidenFor(err) {
		return addedBytes, err
	}
	if s.widenings == maxWidenings {
		return 0, fmt.Errorf("late rows have already added or changed %d columns, which is the limit: if the names of their fields are data, "+
			"move them into a list with jq, or else declare the columns on the sink", maxWidenings)
	}
	wider, err := s.encoding.(connector.WideningEncoding).Widened(line, buffers)
	if err != nil {
		return 0, err
	}
	s.encoding, s.hasWidened = wider, true
	s.widenings++
	s.refreshSchema()
	clear(s.workerChunks[:])
	clear(s.spareBuffers) // The narrow buffers are using that memory.
	for _, other := range s.partitions {
		if other.late == nil && (other == p || len(other.buffers) > 0) {
			other.late = new(lateLines)
		}
		if other.late != nil {
			other.late.validator = nil
		}
	}
	return s.addToPartition(p, line, buffers)
}

// lateLines holds the lines that a partition has got since the columns have widened, until the next Flush.
type lateLines struct {
	lines     [][]byte
	buffers   *docbuffer.Set      // copies of those that lines refer to
	validator connector.RowBuffer // of the present encoding; may be nil
}

// add copies a line that fits the encoding, and returns its size.
func (l *lateLines) add(e connector.Encoding, line []byte, buffers *docbuffer.Set) (addedBytes int, _ error) {
	if l.validator == nil || l.validator.Size() >= maxValidatorBytes {
		l.validator = connector.NewValidator(e)
	}
	if err := l.validator.Add(line, buffers); err != nil {
		return 0, err
	}
	used := buffers.UsedBy(line).Clone()
	l.lines, l.buffers = append(l.lines, bytes.Clone(line)), l.buffers.With(used)
	return len(line) + used.Bytes(), nil
}

// finishAfter returns the rows of buffers with narrower columns and then the lines, encoded with the columns of e.
func (l *lateLines) finishAfter(narrow []connector.RowBuffer, e connector.WideningEncoding) ([]byte, error) {
	rows := e.NewRowBuffer()
	for _, line := range l.lines {
		if err := rows.Add(line, l.buffers); err != nil {
			return nil, err
		}
	}
	return e.FinishTogether(append(narrow, rows))
}

// convertFile copies a file that has the columns of schema to w, with the sink's present columns. name says how the file is compressed.
func (s *partitionedSink) convertFile(w io.Writer, name string, file *io.SectionReader, schema []byte) error {
	if e, isParquet := s.encoding.(connector.FileEncoding); isParquet {
		return explainConversion(e.Join(w, []*io.SectionReader{file}))
	}
	var oldNames []string
	if err := json.Unmarshal(schema, &oldNames); err != nil {
		return err
	}
	format, e := textformat.FormatOf(name, ""), s.encoding.(*csvrows.Encoding)
	text, err := format.NewReader(file)
	if err != nil {
		return err
	}
	lines, padder := bufio.NewReader(text), e.NewPadder(len(oldNames))
	chunk, isInHeader := slices.Clone(s.format.Header()), true
	for err == nil {
		var line []byte
		if line, err = lines.ReadBytes('\n'); err != nil && err != io.EOF {
			return err
		}
		if padded := padder.AppendLine(chunk, line); !isInHeader {
			chunk = padded
		}
		isInHeader = isInHeader && padder.IsInQuotes()
		if len(chunk) < conversionChunkBytes && err == nil {
			continue
		}
		if format.IsCompressed() {
			chunk = format.AppendFrame(nil, chunk)
		}
		if _, err := w.Write(chunk); err != nil {
			return err
		}
		chunk = chunk[:0]
	}
	return nil
}

// explainConversion describes an error of converting earlier rows to wider columns, such as an integer that no double holds.
func explainConversion(err error) error {
	if _, isDiskErr := errors.AsType[syscall.Errno](err); err == nil || isDiskErr {
		return err
	}
	return badRowError{&stream.ConfigError{Err: fmt.Errorf("a late row needs wider columns, which the output cannot get: %w", err)}}
}

// widenStoredFiles gives the files of earlier commits the sink's present columns.
func (s *partitionedFileSink) widenStoredFiles(ctx context.Context) error {
	m := &s.manifest
	if err := s.recoverOutputs(ctx); err != nil {
		return err
	}
	if m.Schema == nil || bytes.Equal(m.Schema, s.encoding.Schema()) { // No rows are stored, or an earlier attempt has got that far.
		return nil
	}
	for _, name := range s.namesOfThisRun() {
		stored := name
		if m.Hidden[name] {
			stored = m.hiddenName(name)
		}
		if !m.disk.Exists(s.pathOf(stored)) { // Another process has moved it away.
			continue
		}
		err := diskio.WithFile(m.disk, s.pathOf(stored), func(f diskio.File, size int64) error {
			if size == 0 {
				return nil
			}
			return m.stage(stagedFile{Name: stored, Replace: true}, func(w io.Writer) error {
				return s.convertFile(w, name, io.NewSectionReader(f, 0, size), m.Schema)
			})
		})
		if err != nil {
			return err
		}
	}
	m.Schema = s.encoding.Schema()
	if err := m.commit(nil); err != nil {
		return err
	}
	return s.partitionedSink.publish(ctx)
}

// namesOfThisRun returns the final names of the files that the run has written.
func (s *partitionedFileSink) namesOfThisRun() []string {
	m, names := &s.manifest, []string{s.singleName}
	if s.singleName == "" {
		names = slices.AppendSeq(m.disk.ListSeries(s.dir, s.series), maps.Keys(m.Hidden))
		slices.Sort(names)
	}
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !m.Files[xxh3.HashString(name)] })
}

// CloseColumns records that the columns of the output may no longer widen. Only a run knows that it was not interrupted, so it
// calls this once its sinks have closed.
func (o Output) CloseColumns() error {
	if !o.isPartitioned() || publishedManifest(o.layout()).Columns != columnsOpen {
		return nil
	}
	lock, err := o.Lock()
	if err != nil {
		return err
	}
	defer lock.Close() // Nothing is written to it.
	m := publishedManifest(o.layout())
	if m.Columns != columnsOpen {
		return nil
	}
	m.Columns = columnsClosed
	return m.save()
}
