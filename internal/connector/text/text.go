// Package text splits streams of bytes into records. It is shared by the taps for files, objects, standard input,
// programs and generated lines. Each of them supplies a Source of bytes. This package's Reader turns those bytes into
// records, and returns each with the position after it:
//
//	Source ──bytes──> Reader ──> stream.Out{Body: a line, or a block of lines}, stream.Position
//
// A record's body has no final newline. The records of a tap, each followed by a newline, equal what `cat` prints for
// its input, except that a missing last newline is added. Before that, gzip and zstd data is decompressed, and text in
// another encoding is converted to UTF-8. CSV rows, log events and JSON in other layouts become JSON Lines.
//
// Go programs see Config as tap.Config, and any method would become part of that public API. Helpers that only connectors
// need, such as Logger, are therefore functions.
//
// The package never writes, and reads at most one buffer ahead. Its only goroutine is the coroutine (iter.Pull) that
// decompresses a pipe.
package text

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"weir/internal/base/glob"
	"weir/internal/base/jsonl"
	"weir/internal/connector/csv"
	"weir/internal/expr/pattern"
	"weir/internal/record/fieldprune"
	"weir/stream"
)

// Config configures how a tap splits its input into records, and which nodes see that input. The zero value makes one
// record per line.
type Config struct {
	// Block makes each record a block of complete lines instead of a single line. A tap that follows a log, runs a program
	// or reads stdin emits the lines that have arrived, and does not wait for more.
	Block bool

	// Dialect holds the CSV settings, such as the separator. It may be nil.
	Dialect *csv.Dialect

	// BlockBytes is the size of each block if Block is set. If it is 0, blocks grow with the input.
	BlockBytes int
	// CSV means that the input is CSV, whose rows become JSON objects.
	CSV bool
	// Files selects whole-file records: one record for each file, with its exact bytes. Block and CSV do not apply then.
	Files bool
	// RecordMax is the maximum size of a record's body in bytes. 0 means stream.RecordBytesMax.
	RecordMax int
	// Shared means that all nodes of the role see the same files.
	Shared bool
	// Watch makes a glob tap, which reads the files that match a pattern, unbounded. It then keeps looking for new files, and
	// reads each once that file is complete.
	Watch bool
	// Attempts is how many times in a row the program that a tap runs may fail soon after it starts. 0 means
	// stream.AttemptsDefault.
	Attempts int
	// Origin adds headers that tell where each record came from. If it is nil, none are added.
	Origin *Origin
	// Outputs lists the paths of files that the pipeline writes. Globs never read them.
	Outputs []string
	// Series lists the file name templates of the pipeline's rotating sinks, including their placeholders. As with Outputs,
	// globs never read the files that match.
	Series []string
	// LedgerDir is where a glob stores its read history (the list of files that it has read) when that is too large for
	// the Raft log. If it is empty, the history is held in memory. A tap that follows files also keeps its journal
	// there.
	LedgerDir string
	// fieldsRead has the fields that the next steps read. See WithFieldsRead.
	fieldsRead        []string
	rejectsCSVFiles   bool        // see WithCSVFilesRejected
	cellTyping        *cellTyping // see WithCellTypes
	needsJSONFileRows bool        // see WithJSONFileRows
	// expectsReplacement is set if the user has said what becomes of the results of a file that is replaced.
	expectsReplacement bool
	// addsChangedFiles is set for `changed: add`.
	addsChangedFiles bool
	// Log receives the tap's log messages. If it is nil, they are discarded.
	Log *slog.Logger

	// Encoding names the character encoding of files that have no byte order mark. If it is empty, bytes are not converted.
	Encoding string
	// JSON means that lines will be parsed as JSON. If an input starts with documents in another layout, each document
	// becomes one line.
	JSON bool
	// JSONPath, if set, means that the input is JSON in any layout, and selects the values that become lines, as in
	// .Records[].
	JSONPath string
	// Events turns each event of a log, which is one or more lines such as a stack trace, into a line of JSON. If it is nil,
	// lines are left unchanged.
	Events *Events
	// Columns names the columns to read from Parquet or CSV. If it is nil, all columns are read.
	Columns []string
	// Raw makes a tap that reads a single file treat compressed data and archives as plain bytes, and split them at newlines,
	// instead of rejecting them. It cannot be combined with Shared.
	Raw bool
	// SkipBlank skips records that contain only blank lines. They still use up sequence numbers, so the other records
	// keep their IDs.
	SkipBlank bool

	// Numbered adds the header stream.HeaderAt, with the line number and file name, to each text record, and keeps a block
	// from spanning files. The header is omitted in two cases, in which the number is unknown:
	//
	//   - Nodes divide a shared file into byte ranges, and the record is not in the first range.
	//   - A block has lines from two files. That happens if the tap resumes a run that was started without Numbered, because
	//     it must produce the same blocks as before.
	Numbered bool
	// Workers is how many handlers or processes work on the blocks concurrently. Blocks from files and stdin then
	// quickly reach a size that gives each worker at least 16 blocks. If it is 0, blocks grow slowly, to 1/64 of the
	// bytes before them.
	Workers int
	// BlockMax is the size in bytes to which blocks may grow if Workers is set. It may be up to 4 MiB (MaxPlannedBlockBytes),
	// and values below 512 KiB count as 512 KiB. It has no effect on CSV or Events, or if RecordMax is below its default.
	//
	// With BlockMax, a block may exceed RecordMax, which then only limits each line. So set it only if every role that reads
	// from the tap accepts such blocks. One that does is a role with `mode: each`, which starts its program for each record.
	BlockMax int
	// Spread, if not nil, limits the size of blocks, so that there are enough of them to keep all workers of a cluster busy.
	// It applies only if Block is set.
	Spread *BlockSizeLimiter

	// The remaining fields are not part of the public API. Connectors set them through functions of this package.
	//
	// rowGroupRange restricts a Parquet file to the row groups that start in this byte range.
	rowGroupRange  [2]int64
	pruning        pruneConfig        // says which fields of the lines may be dropped because no later step reads them
	readColumns    fieldprune.Columns // the Parquet columns that later steps read
	warned         *sync.Map          // the warnings that were already logged, so that they are not repeated
	hive           *hivePartitioning  // adds the columns that a file's path gives as key=value directories
	exclude        glob.Subtrees      // the paths that globs leave out
	hasStandby     *atomic.Bool       // set while the tap runs, if another node has the same files although Shared is not set
	tracking       FileTracking
	upsertedFields []UpsertedField
	marksTypes     bool // see WithTypedValues
	rangeIndex     RangeIndexUse
	buffers        BufferUse      // see WithBuffers
	sliceRows      int            // the most rows in a slice of a Parquet file; 0 unless the records are slices
	shortenSlice   SliceShortener // nil if --limit must stop between slices
}

// Validate returns an error that names the first invalid field.
func (c Config) Validate() error {
	switch {
	case c.RecordMax < 0:
		return fmt.Errorf("RecordMax: %d is negative", c.RecordMax)
	case c.Workers < 0:
		return fmt.Errorf("field Workers: %d is negative", c.Workers)
	case c.BlockMax < 0 || c.BlockMax > MaxPlannedBlockBytes:
		return fmt.Errorf("BlockMax: %d is not from 0 to %d", c.BlockMax, MaxPlannedBlockBytes)
	}
	if _, err := jsonl.ParsePath(cmp.Or(c.JSONPath, ".")); err != nil {
		return fmt.Errorf("JSONPath: %w", err)
	}
	if e, _ := (csv.Dialect{Encoding: cmp.Or(c.Encoding, "utf-8")}).Charset(); e == nil {
		return fmt.Errorf("field Encoding: %q is not known", c.Encoding)
	}
	if c.Events != nil {
		if _, err := pattern.Compile(cmp.Or(c.Events.Start, c.Events.Continue)); err != nil {
			return fmt.Errorf("field Events: %w", err)
		}
	}
	return nil
}

// MaxRecordBytes returns the maximum size of a record's body: c.RecordMax, or its default.
func MaxRecordBytes(c Config) int { return cmp.Or(c.RecordMax, stream.RecordBytesMax) }

// Logger returns c.Log, or a logger that discards everything if that is nil.
func Logger(c Config) *slog.Logger { return cmp.Or(c.Log, slog.New(slog.DiscardHandler)) }

// A PartitionScope tells which nodes see the partitions of a tap, and whether they can be read again. Taps embed it to
// implement stream.SharedTap and stream.ReplayableTap.
type PartitionScope struct{ shared, replayable bool }

// NewPartitionScope returns a scope whose methods report the given values.
func NewPartitionScope(shared, replayable bool) PartitionScope {
	return PartitionScope{shared, replayable}
}

// Shared reports whether all nodes of the role see the same partitions. Otherwise the partitions are local to this
// node.
func (s PartitionScope) Shared() bool { return s.shared }

// Replayable reports whether Open can resume from a position. Otherwise every start is a new generation, and positions
// are useless.
func (s PartitionScope) Replayable() bool { return s.replayable }

// NewFramingRule returns the rule that decides where the tap's records end: one record per line, or blocks in blockMode
// if c.Block is set.
func NewFramingRule(c Config, blockMode FramingMode) FramingRule {
	if c.sliceRows > 0 {
		return FramingRule{Cut: FrameSlices, Block: c.sliceRows}
	}
	r := FramingRule{RecordMax: MaxRecordBytes(c), Buffers: c.buffers}
	if c.Block {
		r.Cut = blockMode // Cut is the framing mode.
	}
	if r.Cut == FrameGrowingBlocks && c.BlockBytes > 0 {
		r.Cut, r.Block = FrameFixedBlocks, c.BlockBytes
	}
	return r
}

// HashedSettings returns the settings, other than the FramingRule, that determine where the records of a non-CSV file
// end. Callers pass them to FramingRule.Hash.
func HashedSettings(c Config) (settings []any) {
	switch {
	case c.Events != nil:
		settings = append(settings, c.Events.String())
	case c.JSONPath != "":
		settings = append(settings, c.JSONPath)
	}
	if c.Encoding != "" {
		settings = append(settings, c.Encoding)
	}
	return settings
}
