// Package tap has the places where records come from: files, objects, standard input, programs, a generator, HTTP and Redis.
// A record of text is a line or a block of lines, without its final newline. Files named .gz and .zst are decompressed first, and
// rows of CSV become lines of JSON. The names here forward to the connectors, whose comments have the details.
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

// These types configure taps.
type (
	Config      = text.Config    // how a tap cuts records, and who sees its input; the zero value cuts lines
	Origin      = text.Origin    // gives records headers that say where they come from
	Spread      = text.Spread    // keeps blocks small enough for all workers of a cluster to be busy
	Store       = read.Store     // holds the objects that Objects reads
	Generated   = generate.Lines // what Generate makes
	HTTPListen  = http.Listen    // where HTTP listens
	RedisStream = redis.Stream   // what Redis reads
	RunProgram  = program.Run    // runs the program of Program once
)

// These errors say that the input is wrong, so that reading it again does not help.
type (
	DataError     = text.DataError     // a line is too long for a record
	DamagedError  = text.DamagedError  // a compressed file is damaged
	EncodingError = text.EncodingError // the text is in UTF-16
	RowError      = csv.RowError       // a row of CSV is wrong, or its whole file
	FileSizeError = read.FileSizeError // a file is too large for a record
	EntryError    = redis.EntryError   // an entry of a stream cannot become a record
)

// Cutter cuts a file or a pipe into blocks of lines. Unlike a tap, it adds and drops no byte.
type Cutter = text.Cutter

// BlockBytesMax is the most that Config.BlockMax may be, in bytes.
const BlockBytesMax = text.BlockBytesMax

// ErrNoLines says that the input of a Cutter has a zero byte, or a line that is too long.
var ErrNoLines = text.ErrNoLines

// File is a tap that reads one file to its end.
func File(path string, cfg Config) (stream.Tap, error) { return read.File(path, cfg) }

// Follow is a tap that reads the lines of a file as they are written, and through rotation, like `tail -n +1 -F`.
func Follow(path string, cfg Config) (stream.Tap, error) { return read.Follow(path, cfg) }

// Glob is a tap that reads the files that patterns match.
func Glob(patterns []string, cfg Config) (stream.Tap, error) { return read.Glob(patterns, cfg) }

// Objects is Glob for the objects of a store.
func Objects(store Store, patterns []string, cfg Config) (stream.Tap, error) {
	return read.Objects(store, patterns, cfg)
}

// Versions returns the version of each object that Objects would read now, by path.
func Versions(ctx context.Context, store Store, patterns []string, cfg Config) (map[string]string, error) {
	return read.Versions(ctx, store, patterns, cfg)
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
func Text(f *os.File) io.Reader { return text.Unpacked(f) }

// Unread returns how many bytes of f are left to read, or 0 unless it is a regular file.
func Unread(f *os.File) int64 { return text.Unread(f) }

// Size returns how many bytes a tap has to read. It returns 0 if the tap has no end, or if that is not known, as for compressed files and CSV.
func Size(t *spec.Tap) int64 {
	if traits := kinds.OfTap(t); traits.Size != nil && !traits.Endless && !t.CSV && t.Events == nil && t.JSON == "" {
		return traits.Size()
	}
	return 0
}
