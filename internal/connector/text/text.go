// Package text cuts streams of bytes into records. The taps of files, objects, standard input, programs and the generator share it:
//
//	Source ──bytes──> Reader ──> Out{Body: a line, or a block of lines}, Position
//
// A record's body has no final newline. The records of a tap, each followed by a newline, are what `cat` prints of its input, except
// that a missing last newline is added. Data of gzip and zstd is decompressed first, and text in another encoding is decoded. Rows
// of CSV, events of logs and JSON in other forms become lines of JSON.
//
// Config is public as tap.Config, so what only connectors need of it is in functions, not in methods. The package never writes, reads
// one buffer ahead at most, and starts no goroutines but the coroutine of an inflater.
package text

import (
	"bytes"
	"cmp"
	"fmt"
	"log/slog"
	"regexp"
	"sync"

	"weir/internal/base/jsonl"
	"weir/internal/connector/csv"
	"weir/internal/fieldprune"
	"weir/stream"
)

// Config says how a tap cuts records, and who sees what it reads. The zero value cuts lines.
type Config struct {
	// Block makes blocks of whole lines; false: a record for each line. A live tap (Follow, Program, Stdin) gives the lines that are
	// there, and waits for no more.
	Block bool

	// Dialect has the settings of CSV; nil: none.
	Dialect *csv.Dialect

	BlockBytes int          // with Block: bytes of each; 0 = they grow with the input
	CSV        bool         // the lines are rows of CSV, which become JSON objects
	Files      bool         // a record for each file, to the byte; neither Block nor CSV applies
	RecordMax  int          // bytes of a record's body; 0 = stream.RecordBytesMax
	Shared     bool         // all nodes of the role see the same files
	Watch      bool         // a glob has no end: its node reads each file that comes, once it is complete
	Attempts   int          // how often in a row a program may fail soon after its start; 0 = stream.AttemptsDefault
	Origin     *Origin      // headers that say where records come from; nil: none
	Outputs    []string     // paths of files that the pipeline writes: no glob reads them
	Series     []string     // the same for the names of sinks that rotate, with their placeholders
	LedgerDir  string       // keeps the lists of the files that a glob has read, where the cluster lacks room; "" = memory does
	Log        *slog.Logger // nil = discard

	// Encoding names the encoding of files without a byte order mark, as Dialect.Encoding does. "": the bytes stay as they are.
	Encoding string
	// JSON says that lines are read as JSON. If an input begins with documents in another form, each of them then becomes a line.
	JSON bool
	// JSONPath says that the input is JSON in any form, and selects the values that become lines, as in .Records[]; "" = none.
	JSONPath string
	// Events makes a line of JSON of each event of a log; nil: lines stay as they are.
	Events *Events
	// Columns says that the input is Parquet, and names the columns that are read; nil: all.
	Columns []string
	// Raw has File cut compressed data and archives at their newlines, where it would refuse them. It does not go with Shared.
	Raw bool
	// SkipBlank passes over records that have only blank lines. They keep their numbers, so the others keep their IDs.
	SkipBlank bool

	// Numbered gives each record of text the header stream.HeaderAt, and ends a block with its file. Records have no such header
	// where their number is not known: the later ranges of a shared file, and a block with lines of two files, which a
	// run still cuts if it began without Numbered.
	Numbered bool
	// Workers is how many handlers or processes work on the blocks at once. Blocks of files and of stdin then soon have a size that
	// gives each of them 16 blocks or more. 0: blocks grow slowly, to a 64th of the bytes before them.
	Workers int
	// BlockMax is the most that blocks grow to with Workers, in bytes, up to MaxPlannedBlockBytes; less than 512 KiB counts as that. Set it only
	// if all that read the tap take blocks above RecordMax, as programs of mode each do. RecordMax then limits lines. It has no effect on
	// CSV, or with a RecordMax below the default.
	BlockMax int
	// Spread, with Block, makes blocks smaller where the workers of a cluster need that; nil: nothing does.
	Spread *Spread

	groups  [2]int64           // see WithRowGroupRange
	pruning pruning            // see WithPruning
	columns fieldprune.Columns // see WithReadColumns
	warned  *sync.Map          // see WithSharedWarnings
	hive    *hiving            // see WithHive
}

// Validate returns the first error, with the field's name.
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
		if _, err := regexp.Compile(cmp.Or(c.Events.Start, c.Events.Continue)); err != nil {
			return fmt.Errorf("field Events: %w", err)
		}
	}
	return nil
}

// MaxRecordBytes is the most a body may hold, in bytes.
func MaxRecordBytes(c Config) int { return cmp.Or(c.RecordMax, stream.RecordBytesMax) }

// Logger returns c.Log, or a logger that discards.
func Logger(c Config) *slog.Logger { return cmp.Or(c.Log, slog.New(slog.DiscardHandler)) }

// PartitionScope says who sees the partitions of a tap, and whether they can be read again. Taps embed it.
type PartitionScope struct{ shared, replayable bool }

// NewPartitionScope returns a Scope with these answers.
func NewPartitionScope(shared, replayable bool) PartitionScope {
	return PartitionScope{shared, replayable}
}

// Shared reports whether all nodes of the role see the same partitions; else they are this node's.
func (s PartitionScope) Shared() bool { return s.shared }

// Replayable reports whether Open reads again from a mark: else each start is a new generation, and
// marks are of no use.
func (s PartitionScope) Replayable() bool { return s.replayable }

// NewFramingRule is how the tap cuts: lines, or else blocks in the given way.
func NewFramingRule(c Config, blocks FramingMode) FramingRule {
	r := FramingRule{RecordMax: MaxRecordBytes(c)}
	if c.Block {
		r.Cut = blocks
	}
	if r.Cut == FrameGrowingBlocks && c.BlockBytes > 0 {
		r.Cut, r.Block = FrameFixedBlocks, c.BlockBytes
	}
	return r
}

// HashedSettings returns the settings beside the rule that say where the records of a file end, unless that is CSV.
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

// BadDataErrorf returns an error which says that the input can make no record. Reading again does not help (exit 65).
func BadDataErrorf(format string, args ...any) error { return badData{fmt.Errorf(format, args...)} }

type badData struct{ error }

// ExitCode is EX_DATAERR of sysexits.h.
func (badData) ExitCode() int { return 65 }

// DataError says that a line of the input is too long for a record. Reading again does not help (exit 65).
type DataError struct {
	File      string // or what else is read
	Offset    int64  // of the line's first byte, in bytes
	RecordMax int    // bytes
}

func (e *DataError) Error() string {
	return fmt.Sprintf("%s: the line at byte %d is longer than %d bytes: raise record-max", e.File, e.Offset, e.RecordMax)
}

// ExitCode is EX_DATAERR of sysexits.h.
func (e *DataError) ExitCode() int { return 65 }

// EncodingError says that the input is text in UTF-16, of which lines cannot be cut; reading again does not help (exit 65).
type EncodingError struct{ File string }

func (e *EncodingError) Error() string {
	return fmt.Sprintf("%s is in UTF-16: set encoding: utf-16 on its tap, or convert it first, as with iconv -f UTF-16 -t UTF-8", e.File)
}

// ExitCode is EX_DATAERR of sysexits.h.
func (e *EncodingError) ExitCode() int { return 65 }

// HasUTF16BOM reports whether a text begins with the mark of UTF-16, in either byte order (RFC 2781 section 3.2).
func HasUTF16BOM(text []byte) bool {
	return bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff"))
}

// resetError is a stream.ErrReset that says why.
type resetError struct{ reason string }

func (e *resetError) Error() string { return e.reason }

func (e *resetError) Unwrap() error { return stream.ErrReset }

// ResetErrorf returns a stream.ErrReset with a reason.
func ResetErrorf(format string, args ...any) error { return &resetError{fmt.Sprintf(format, args...)} }
