// Package tap has the places where records come from: files, objects, standard input, programs, a generator, HTTP and Redis.
// A record of text is a line or a block of lines, without its final newline. Files named .gz and .zst are decompressed first, and
// rows of CSV become lines of JSON.
package tap

import (
	"context"
	"io"
	"os"

	"weir/internal/connector/csv"
	"weir/internal/connector/file/read"
	"weir/internal/connector/generate"
	"weir/internal/connector/http"
	"weir/internal/connector/kinds"
	"weir/internal/connector/program"
	"weir/internal/connector/redis"
	"weir/internal/connector/text"
	"weir/node/spec"
	"weir/stream"
)

// Config says how a tap cuts records. The zero value makes a record of each line.
//
//   - Block makes blocks of whole lines, of BlockBytes each. If that is 0, they grow with the input: to a size that gives each of
//     so many Workers 16 blocks, up to BlockMax bytes. Spread keeps them small enough for a cluster.
//   - Files makes a record of each file. RecordMax limits a record, in bytes; 0 means stream.RecordBytesMax.
//   - CSV turns rows into JSON objects, with the settings in Dialect. Columns names the columns to read of Parquet.
//   - JSON turns documents into lines, JSONPath selects the values that become lines, and Events makes a line of each event of a log.
//   - Encoding names the encoding of text that has no byte order mark.
//   - Raw has File cut compressed data at its newlines. SkipBlank skips records that have only blank lines.
//   - Origin adds headers that say where a record comes from, and Numbered adds stream.HeaderAt.
//   - Shared says that all nodes of the role see the same files. Watch has a glob read each new file, without end.
//   - No glob reads the paths in Outputs, or the rotating files named in Series. LedgerDir keeps long lists of the files that were read.
//   - Attempts is how often in a row a program may fail soon after its start. A nil Log discards what is logged.
type Config = text.Config

// These types configure taps.
type (
	Origin      = text.Origin     // Records get headers with this Host, and with Path if it is set, or else the name of their source.
	Spread      = text.Spread     // It keeps blocks small enough for all workers of a cluster to be busy. NewSpread makes one.
	Store       = read.Store      // It holds what Objects reads, and has the methods List, Stat, Open and Away.
	Generated   = generate.Lines  // Generate makes so many Records (0: no end) of Size bytes, at a Rate a second (0: no limit).
	HTTPListen  = http.Listen     // HTTP serves Path at the address Listen. Token is a bearer token, and Cert and Key are PEM files for TLS.
	RedisStream = redis.Stream    // Redis reads the Stream at URL. Field names the body; by default it is the only field, or all as JSON.
	RunProgram  = program.RunFunc // A func(ctx context.Context, stdout *os.File, rest func() (held bool)) error runs a program once.
)

// These errors say that the input is wrong, so that reading it again does not help.
type (
	DataError     = text.DataError     // The line at the byte Offset of File has more than RecordMax bytes.
	DamagedError  = text.DamagedError  // File, whose Kind is gzip or zstd, is damaged at the byte Offset, and Err says how.
	EncodingError = text.EncodingError // File is in UTF-16.
	RowError      = csv.RowError       // The row of CSV at Line of File is wrong, or the whole file for 0, and Why says how.
	FileSizeError = read.FileSizeError // File has Size bytes, which is more than RecordMax.
	EntryError    = redis.EntryError   // The entry with this ID in Stream cannot become a record, and Why says why.
)

// Cutter cuts a file or a pipe into blocks of lines. Unlike a tap, it adds and drops no byte. With Binary it accepts zero bytes.
type Cutter = text.Cutter

// BlockBytesMax is the most that Config.BlockMax may be, in bytes.
const BlockBytesMax = text.MaxPlannedBlockBytes

// ErrNoLines says that the input of a Cutter has a zero byte, or a line that is too long.
var ErrNoLines = text.ErrNoLines

// File is a tap that reads one file to its end.
func File(path string, cfg Config) (stream.Tap, error) { return read.NewFileTap(path, cfg) }

// Follow is a tap that reads the lines of a file as they are written, and through rotation, like `tail -n +1 -F`.
func Follow(path string, cfg Config) (stream.Tap, error) { return read.NewFollowTap(path, cfg) }

// Glob is a tap that reads the files that patterns match.
func Glob(patterns []string, cfg Config) (stream.Tap, error) { return read.NewGlobTap(patterns, cfg) }

// Objects is Glob for the objects of a store.
func Objects(store Store, patterns []string, cfg Config) (stream.Tap, error) {
	return read.NewObjectsTap(store, patterns, cfg)
}

// Versions returns the version of each object that Objects would read now, by path.
func Versions(ctx context.Context, store Store, patterns []string, cfg Config) (map[string]string, error) {
	return read.ObjectVersions(ctx, store, patterns, cfg)
}

// Stdin is a tap that reads r once, and never closes it. What was not acked when the process ends is lost.
func Stdin(r io.Reader, cfg Config) (stream.Tap, error) { return text.Stdin(r, cfg) }

// Program is a tap of the lines that a program prints. It restarts a program that fails.
func Program(name string, run RunProgram, cfg Config) (stream.Tap, error) {
	return program.NewTap(name, run, cfg)
}

// Generate is a tap of numbered lines.
func Generate(g Generated, cfg Config) (stream.Tap, error) { return generate.NewTap(g, cfg) }

// HTTP is a tap that makes a record of the body of each POST.
func HTTP(in HTTPListen, cfg Config) (stream.Tap, error) { return http.NewTap(in, cfg) }

// Redis is a tap that makes a record of each entry of a stream.
func Redis(in RedisStream, cfg Config) (stream.Tap, error) { return redis.NewTap(in, cfg) }

// NewCutter returns a Cutter of f, which it never closes.
func NewCutter(f *os.File, cfg Config) *Cutter { return text.NewCutter(f, cfg) }

// NewSpread returns a Spread for an input of size bytes. The size is 0 if it is not known.
func NewSpread(size int64) *Spread { return text.NewSpread(size) }

// Text reads the text of a file, and decompresses it if its name ends in .gz or .zst.
func Text(f *os.File) io.Reader { return text.Decompress(f) }

// Unread returns how many bytes of f are left to read, or 0 unless it is a regular file.
func Unread(f *os.File) int64 { return text.RemainingBytes(f) }

// Size returns how many bytes a tap has to read. It returns 0 if the tap has no end, or if that is not known, as for compressed files and CSV.
func Size(t *spec.Tap) int64 {
	if traits := kinds.TapTraits(t); traits.Size != nil && !traits.Endless && !t.CSV && t.Events == nil && t.JSON == "" {
		return traits.Size()
	}
	return 0
}
