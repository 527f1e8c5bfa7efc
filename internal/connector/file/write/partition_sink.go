package write

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"

	"weir/internal/base/hivepath"
	"weir/internal/base/jsonl"
	"weir/internal/connector"
	"weir/internal/connector/file/csvrows"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/fileseries"
	"weir/internal/record/docbuffer"
	"weir/internal/record/document"
	"weir/stream"
)

const (
	// maxPartitions limits how many partitions, which are groups of lines with the same file name, may receive lines
	// within partitionIdleTimeout. A higher number suggests that the name template uses a field with unbounded values,
	// such as an ID.
	maxPartitions        = 10_000
	partitionIdleTimeout = 10 * time.Minute
	// Lines for local text or CSV files, which can be appended to, are buffered for lingerFactor times the duration of
	// the last flush, but at least minLinger and at most MaxLinger. A few lines are thus stored promptly, while a heavy
	// load on many files does not spend most of its time on syncs.
	lingerFactor = 4
	minLinger    = 50 * time.Millisecond
	MaxLinger    = time.Second
	// maxSpareBufferRatio limits the reuse of text buffers: a buffer is kept for the next flush only if its capacity is
	// at most this multiple of its content.
	maxSpareBufferRatio = 4
	// DefaultFlushInterval is how long lines are buffered by default for Parquet files and objects, which cannot be
	// appended to.
	DefaultFlushInterval = time.Minute
)

// LingerAfter returns how long lines for files that can be appended to are buffered, given the duration of the last flush.
func LingerAfter(flush time.Duration) time.Duration {
	return min(max(lingerFactor*flush, minLinger), MaxLinger)
}

// PartitionedConfig configures a sink that routes each line to a file or object based on its fields or time, or encodes
// lines as CSV or Parquet, or both.
type PartitionedConfig struct {
	connector.SinkEnv
	Template string                        // the name template of the files or objects, with {node} already filled in
	Encoding func() connector.FileEncoding // creates the Parquet encoding; nil for text and CSV
	// OnAllNodes is the template with {node} left in, by which the sink finds the files that other nodes have written. It
	// is empty if the template has no {node}.
	OnAllNodes string
	// SealingSuffix returns the bytes that a hidden Parquet file needs at its end before it is published. It may be nil.
	SealingSuffix func(file *io.SectionReader) ([]byte, error)

	disk diskio.DirDisk // nil means the operating system's file system
}

// A partitionTarget is the storage behind a partitionedSink: local files, an object store, or a pipe.
type partitionTarget interface {
	// stage writes the encoded data of the partitions in such a way that it can be undone, until the sink commits it.
	stage(ctx context.Context, partitions []*partition) error
	// publish gives the committed files or objects their final names. It is idempotent.
	publish(ctx context.Context) error
	// inspectNewest calls inspect with the newest existing file or object, if there is one, so that the sink can adopt
	// its columns. It skips those that this run will overwrite.
	inspectNewest(ctx context.Context, inspect InspectFunc) error
	close() error
}

// partitionedSink is the core of the sinks that process each line individually. It expands a name template such as
// out/{json:app}/{date}.csv for each line, and buffers the line in the partition of that name. A partition here is a
// group of output lines, as in Hive, and not a part of a tap's input. An output is a file or an object. The sink
// implements stream.BufferedSink, so records are acked only after a Flush.
//
//	Write ──> row buffers of each partition ──Flush──> stage ──> commit the manifest ──> publish
//
// A Flush is atomic across all partitions. It first stages the data, that is, writes it in a way that can be undone. It
// then replaces the manifest, a hidden file that records the new outputs along with the dedup sets by which redelivered
// records are recognized. Only then do the outputs get their final names.
type partitionedSink struct {
	cfg             PartitionedConfig
	target          partitionTarget
	manifest        manifest
	hiveLayout      hivepath.Layout // the key=value directories in the template
	timeZone        fileseries.Zone // of the dates and times in file names
	nameExpander    *fileseries.NameExpander
	workerExpanders [maxWorkers]*fileseries.NameExpander   // one for each goroutine of addInParallel
	routedLines     []routedLine                           // scratch buffer: the lines of a parallel Write, each with its partition
	workerChunks    [maxWorkers]connector.ChunkedRowBuffer // scratch buffers for goroutines that encode lines of the same partition
	maxOutputBytes  int64
	immutableFiles  bool // the files cannot simply be appended to: they are Parquet files, or objects

	started          bool
	fatalErr         error                 // once set, every Write and Flush returns it
	encoding         connector.Encoding    // converts JSON lines to CSV or Parquet; nil for plain text
	inferringColumns bool                  // the encoding has no columns yet
	hasOpenColumns   bool                  // the columns may widen; see partition_widen.go
	hasWidened       bool                  // they have, and stored files may still lack the new ones
	widenings        int                   // how often they have
	format           textformat.Format     // the header line and the compression of text files
	partitions       map[string]*partition // by name
	linger           time.Duration         // how long lines for appendable files are buffered; see lingerFactor
	spareBuffers     map[*partition][]byte // the text buffers that the last Flush emptied, for reuse

	adoptedSchemaFrom     string // the existing output from which the columns were taken; "" if none
	matchesExistingSchema bool   // the columns have been compared with those of existing outputs, and agree
	schemaChecked         bool   // checkSchema has run

	inputTables    []connector.InputTable // what the taps upstream read; see loadInputTables
	hasInputTables bool                   // inputTables is loaded

	warnings encodingWarnings

	// The fields below describe the Writes since the last Flush.
	sample          rowSample    // the lines held back for inferring the columns
	dirty           []*partition // the partitions that have buffered rows
	bufferedBytes   int
	dedupUpdates    []stream.Seen // one for each Write
	flushAt         time.Time
	rejectedLines   map[stream.ID]stream.FailedLines // has an entry, possibly nil, for each record that was written
	attemptedCommit int64                            // the commit number that a failed Flush tried to reach; 0 if none
}

// partition buffers the lines for which the name template gives the same name. They may still go to several files,
// which the placeholder {n} in the template numbers consecutively.
type partition struct {
	name       string
	lastUsedAt time.Time
	buffers    []connector.RowBuffer    // more than one only for Parquet, where each buffer becomes a file
	late       *lateLines               // the rows after buffers; nil unless the columns have widened since the last Flush
	encoded    [][]byte                 // the results of finishing the buffers
	documents  textformat.DocumentSpans // within encoded, if that is plain text

	isDirty bool // the partition is in partitionedSink.dirty
	// During a parallel Write, the partition's lines form a linked list in partitionedSink.routedLines. firstLine and
	// lastLine are its ends. firstLine counts from 1, and is 0 if the list is empty.
	firstLine, lastLine int32

	appendFile string    // the file to which lines are appended; "" if none is known
	rotateAt   time.Time // when the period of appendFile ends; zero means never
	// lastFlushCopied is set if the last Flush could add rows to the Parquet file only by copying it. It serves to warn
	// about large files that are copied repeatedly.
	lastFlushCopied bool
}

func newPartitionedSink(cfg PartitionedConfig, template string) *partitionedSink {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	zone := cfg.NameZone()
	return &partitionedSink{
		cfg: cfg, timeZone: zone, format: textformat.FormatOf(template, cfg.Header), manifest: manifest{disk: cmp.Or[diskio.DirDisk](cfg.disk, diskio.OS{})},
		nameExpander:    fileseries.NewNameExpander(template, cfg.Time, fileseries.PathAlphabet).WithZone(zone),
		workerExpanders: newWorkerExpanders(template, cfg.Time, zone),
		maxOutputBytes:  cmp.Or(cfg.Rotate.Size, math.MaxInt64), immutableFiles: cfg.Encoding != nil, linger: minLinger,
		hiveLayout: hiveLayoutOf(cfg, template),
	}
}

// recoverOutputs rolls back a Flush that was not committed, and completes one that was.
func (s *partitionedSink) recoverOutputs(ctx context.Context) error {
	for _, p := range s.partitions {
		p.appendFile = ""
	}
	if err := s.manifest.load(); err != nil {
		return err
	}
	return s.publish(ctx)
}

func (s *partitionedSink) publish(ctx context.Context) error {
	if err := s.target.publish(ctx); err != nil {
		return err
	}
	s.manifest.Pending = nil
	return nil
}

// start prepares a recovered sink for its first Write. It takes the columns from the configuration, or else from the
// manifest, or else from existing outputs. Failing that, they are inferred from the first rows.
func (s *partitionedSink) start(ctx context.Context) error {
	s.resetBuffers()
	s.partitions = make(map[string]*partition)
	s.rejectedLines = make(map[stream.ID]stream.FailedLines)
	s.fatalErr, s.hasOpenColumns = nil, false
	if _, err := s.cfg.HeaderNames(); s.cfg.CSV && err != nil {
		return err
	}
	s.encoding = s.newEncoding()
	if s.encoding != nil && s.encoding.Schema() == nil && s.manifest.Schema != nil {
		if err := s.encoding.RestoreSchema(s.manifest.Schema); err != nil {
			return err
		}
		if s.manifest.Columns == s.openState() && s.buildsOwnFiles() {
			s.openColumns()
		}
	}
	s.refreshSchema()
	// The columns may be adopted only from a file that will remain. If the run overwrites each old file for which it has
	// rows, the sample must first show which files those are, so the adoption waits until then.
	if s.inferringColumns && !s.needsSampleToChooseSchema() {
		err := s.adoptExistingSchema(ctx)
		if err != nil {
			return err
		}
	}
	s.started = true
	return nil
}

// ensureStarted recovers and starts the sink, unless it has already started.
func (s *partitionedSink) ensureStarted(ctx context.Context) error {
	if s.started {
		return s.fatalErr
	}
	if err := s.recoverOutputs(ctx); err != nil {
		return s.classifyError(err)
	}
	return s.classifyError(s.start(ctx))
}

// TakesBuffers implements docbuffer.Consumer. Only Parquet has types for bytes and arrays.
func (s *partitionedSink) TakesBuffers() bool { return s.cfg.Encoding != nil }

// Load returns the committed dedup set of a source.
func (s *partitionedSink) Load(ctx context.Context, source uint64) ([]byte, error) {
	err := s.ensureStarted(ctx)
	return s.manifest.Seen[source].Bytes, err // Seen holds the dedup sets
}

// Write buffers each line in its partition. Lines that cannot be stored are left out, and Refused reports them. seen is
// the update to the dedup set, which the next Flush stores.
func (s *partitionedSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	if err := s.ensureStarted(ctx); err != nil {
		return err
	}
	if err := s.loadInputTables(ctx); err != nil {
		return err
	}
	now := time.Now()
	if len(s.dedupUpdates) == 0 {
		s.flushAt = s.flushDeadline(now)
	}
	if s.cfg.GetsSlices {
		s.addSlices(records, now)
	} else {
		s.addLines(records, now)
	}
	seen.Bytes = slices.Clone(seen.Bytes)
	s.dedupUpdates = append(s.dedupUpdates, seen)
	return s.fatalErr
}

// addLines buffers the lines of the records, and records which lines were rejected.
func (s *partitionedSink) addLines(records []stream.Record, now time.Time) {
	if s.fatalErr == nil {
		s.fatalErr = rejectSlices(records)
	}
	if s.fatalErr != nil {
		return
	}
	for ; s.inferringColumns && len(records) > 0; records = records[1:] {
		s.addSequentially(records[:1], now)
	}
	if s.shouldParallelize(records) {
		s.addInParallel(records, now)
	} else {
		s.addSequentially(records, now)
	}
}

// addSequentially buffers the lines of the records on the calling goroutine, and records which lines were rejected.
func (s *partitionedSink) addSequentially(records []stream.Record, now time.Time) {
	for i := range records {
		// While the columns are unknown, lines go to the sample. They are also added to a throwaway buffer, whose errors show
		// which of them are invalid.
		var validator connector.RowBuffer
		if s.inferringColumns {
			validator = s.newValidator(&records[i])
		}
		s.rejectedLines[records[i].ID] = s.forEachRow(&records[i], now, func(name, line []byte) error {
			if s.inferringColumns {
				return s.addToSample(validator, name, line, records[i].Buffers)
			}
			return s.addLine(name, line, records[i].Buffers, now)
		})
	}
}

// flushDeadline returns when lines that arrive now must be flushed.
func (s *partitionedSink) flushDeadline(now time.Time) time.Time {
	switch {
	case !s.immutableFiles && !s.inferringColumns:
		return now.Add(s.linger)
	case s.inferringColumns && !s.cfg.Endless: // The columns must not depend on how quickly the rows arrive.
		return now.Add(boundedSampleTimeout)
	case !s.immutableFiles: // The input is unbounded, so do not wait long for a full sample.
		return now.Add(unboundedSampleTimeout)
	case s.cfg.Rotate.Every == 0:
		return now.Add(DefaultFlushInterval)
	}
	return s.periodEnd(now)
}

// periodEnd returns the end of the rotation period that contains now, or the zero time if there are no periods.
func (s *partitionedSink) periodEnd(now time.Time) time.Time {
	return fileseries.Series{Every: s.cfg.Rotate.Every, Zone: s.timeZone}.End(now) // End returns the next rotation time.
}

// forEachRow calls add with the partition name and the row of each line of a record. A row is the line as it is to be
// stored: with the setting "hive", it lacks the fields that the directory names hold. forEachRow returns the lines for
// which no name could be computed, or that add rejected.
func (s *partitionedSink) forEachRow(r *stream.Record, now time.Time, add func(name, row []byte) error) (failed stream.FailedLines) {
	readsJSON := s.encoding != nil || s.readsFields()
	index := -1
	for line, text := range linesOf(r, readsJSON || s.format.Compacts(r)) {
		index++
		if readsJSON && s.skipsLine(line) {
			continue
		}
		name, row, err := s.routeLine(s.nameExpander, text, r.Buffers, now)
		if err == nil {
			err = add(name, row)
		}
		if err != nil {
			failed = append(failed, stream.FailedLine{Index: index, Body: line, Err: s.withSchemaAdvice(err)})
		}
	}
	return failed
}

// skipsLine reports whether a sink that reads JSON ignores a line. With `csv: auto`, a blank one may be part of a quoted cell.
func (s *partitionedSink) skipsLine(line []byte) bool {
	return jsonl.IsBlank(line) && (!s.cfg.KeepsLines || s.readsFields())
}

// linesOf yields each line of a record twice: as it arrived, for a dead letter, and as the text to store. A document is
// one line. The two differ only for indented JSON, which compactsJSON puts on a single line.
func linesOf(r *stream.Record, compactsJSON bool) iter.Seq2[[]byte, []byte] {
	return func(yield func(line, text []byte) bool) {
		body := r.Body
		if r.IsDocument() {
			if compactsJSON {
				body = document.Compact(body)
			}
			yield(r.Body, body)
			return
		}
		if r.IsFile() && compactsJSON {
			if text := document.Compact(body); len(text) < len(body) { // The file is one indented JSON document.
				yield(body, text)
				return
			}
		}
		if r.IsFile() {
			body = bytes.TrimSuffix(body, newline)
		}
		for line := range bytes.SplitSeq(body, newline) {
			if !yield(line, line) {
				return
			}
		}
	}
}

// Refused returns the rejected lines of r, which become dead letters. It implements connector.LineRejecter. It is also
// called for a redelivered record that is already stored, because its dead letters may have been lost. Write does not
// see such a record, so its lines are validated here.
func (s *partitionedSink) Refused(r *stream.Record) stream.FailedLines {
	if failed, inBatch := s.rejectedLines[r.ID]; inBatch {
		return failed
	}
	if s.cfg.GetsSlices {
		_, failed, _ := s.divideRecord(r, time.Now()) // The record was divided before.
		return failed
	}
	validator := s.newValidator(r)
	return s.forEachRow(r, time.Now(), func(_, line []byte) error { return validator.Add(line, r.Buffers) })
}

func (s *partitionedSink) newRowBuffer() connector.RowBuffer {
	if s.encoding == nil {
		return new(csvrows.TextBuffer)
	}
	return s.encoding.NewRowBuffer()
}

// addLine buffers a line in the named partition. An error means that the line is rejected.
func (s *partitionedSink) addLine(name, line []byte, buffers *docbuffer.Set, now time.Time) error {
	p := s.getOrCreatePartition(name, now)
	if p == nil {
		return nil
	}
	addedBytes, err := s.addWidening(p, line, buffers)
	s.bufferedBytes += addedBytes
	if s.encoding == nil {
		p.documents.Append(addedBytes, bytes.Contains(line, newline))
	}
	s.markDirty(p, now)
	return err
}

// addToPartition buffers a line, and returns by how many bytes the partition grew. It modifies only p, so calls for
// different partitions may run concurrently.
func (s *partitionedSink) addToPartition(p *partition, line []byte, buffers *docbuffer.Set) (addedBytes int, _ error) {
	if p.late != nil {
		return p.late.add(s.encoding, line, buffers)
	}
	if n := len(p.buffers); n > 0 {
		rows := p.buffers[n-1]
		if before := rows.Size(); s.hasCapacity(rows, len(line)+buffers.UsedBy(line).Bytes()) {
			err := rows.Add(line, buffers)
			return rows.Size() - before, err
		}
	}
	rows := s.newRowBufferFor(p)
	if err := rows.Add(line, buffers); err != nil {
		return 0, err
	}
	p.buffers = append(p.buffers, rows)
	return rows.Size(), nil
}

// hasCapacity reports whether rows may grow by the given number of bytes. Only a Parquet buffer is limited, because it
// becomes exactly one file. Text is split into files later.
func (s *partitionedSink) hasCapacity(rows connector.RowBuffer, bytes int) bool {
	return s.cfg.Encoding == nil || int64(rows.Size()+bytes) <= s.maxOutputBytes
}

// newRowBufferFor returns an empty row buffer that reuses the partition's spare memory, if possible.
func (s *partitionedSink) newRowBufferFor(p *partition) connector.RowBuffer {
	rows := s.newRowBuffer()
	if text, ok := rows.(interface{ Reuse([]byte) }); ok {
		text.Reuse(s.spareBuffers[p])
	}
	return rows
}

// markDirty includes a partition in the next Flush, if it has any rows.
func (s *partitionedSink) markDirty(p *partition, now time.Time) {
	if (p.buffers != nil || p.late != nil) && !p.isDirty {
		p.isDirty = true
		p.lastUsedAt = now
		s.dirty = append(s.dirty, p)
	}
}

func (s *partitionedSink) getOrCreatePartition(name []byte, now time.Time) *partition {
	if p := s.partitions[string(name)]; p != nil {
		return p
	}
	return s.newPartition(string(name), now)
}

// newPartition creates a partition, and evicts the idle ones if maxPartitions has been reached. If there are still too
// many, it sets a fatal error and returns nil.
func (s *partitionedSink) newPartition(name string, now time.Time) *partition {
	if s.fatalErr != nil {
		return nil
	}
	if len(s.partitions) == maxPartitions {
		maps.DeleteFunc(s.partitions, func(_ string, p *partition) bool {
			return p.buffers == nil && p.late == nil && now.Sub(p.lastUsedAt) > partitionIdleTimeout
		})
	}
	if len(s.partitions) == maxPartitions {
		s.fatalErr = &stream.ConfigError{Err: fmt.Errorf("its lines go to more than %d different names within %.0f minutes, such as %s: "+
			"name them by a field with fewer values, or by a longer period", maxPartitions, partitionIdleTimeout.Minutes(), name)}
		return nil
	}
	// Escape directory values that query engines would misread, such as app=null.
	s.partitions[name] = &partition{name: s.hiveLayout.EscapeForReaders(name)}
	return s.partitions[name]
}

// Close discards the buffered rows. They have not been acked, so they will be redelivered.
func (s *partitionedSink) Close() error {
	s.resetBuffers()
	s.started = false
	return s.target.close()
}
