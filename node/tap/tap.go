// Package tap provides taps, the sources of a pipeline's records, for Go programs: files, object stores, standard
// input, programs, a generator, HTTP and Redis.
//
// A text record is one line or a block of lines, without its final newline. Files whose names end in .gz or .zst are
// decompressed first, and CSV rows can be converted to JSON lines.
package tap

import (
	"io"

	"weir/internal/connector/file/read"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/generate"
	"weir/internal/connector/http"
	"weir/internal/connector/program"
	"weir/internal/connector/redis"
	"weir/internal/connector/text"
	"weir/stream"
)

// Config configures how a tap splits its input into records. With the zero value, each line is a record.
//
//   - Block groups complete lines into blocks of BlockBytes bytes each.
//   - Workers is the number of handlers that process the blocks concurrently. If BlockBytes is 0, the tap chooses a block
//     size that gives each of them 16 blocks of the input, up to a size of BlockMax bytes.
//   - Spread, if set, reduces the block size further, so that all workers of a cluster get blocks. Only weir sets it.
//   - Files makes each file one record.
//   - RecordMax is the maximum size of a record in bytes. 0 means stream.RecordBytesMax.
//   - CSV converts rows to JSON objects, with the settings in Dialect. Columns selects the CSV or Parquet columns to read.
//   - JSON converts JSON documents to lines, and JSONPath selects the values that become lines. Events converts each
//     log event that may span several lines, such as a stack trace, to one line.
//   - Encoding is the character encoding of text that has no byte order mark.
//   - Raw makes the File tap split compressed data at its newlines, without decompressing it.
//   - SkipBlank skips records that consist only of blank lines.
//   - Origin adds headers that say where a record was read. Numbered adds the header stream.HeaderAt, which has the
//     record's line number.
//   - Shared declares that all nodes of the role see the same files.
//   - Watch makes the Glob tap keep running, and read each new file that appears.
//   - Outputs and Series keep the Glob tap from reading the pipeline's own output. Outputs lists plain paths, and Series
//     lists the name templates of sinks that rotate their files, such as out-{n}.jsonl.
//   - LedgerDir is the directory in which a tap stores its list of the files that it has read, if that list is too long for
//     the cluster's Raft log, and the list of those that it is reading. Without it, a crash may repeat some files.
//   - Attempts is how many times in a row the program of a Program tap may fail soon after its start.
//   - Log may be nil, which discards the log.
type Config = text.Config

// These types configure taps.
type (
	// Origin adds two headers to each record, which say where it was read: the machine, Host, and the file, Path. If Path is
	// empty, the actual name of the file or other input is used.
	Origin = text.Origin
	// Store is the object store that Objects reads from. Its methods List, Stat and Open access the objects. A fourth, Away,
	// reports an outage: while the store is unavailable, it returns the error that is being retried.
	Store = filelist.Store
	// Generated configures Generate: the number of Records (0 for unbounded), their Size in bytes, and their Rate per
	// second (0 for unlimited).
	Generated = generate.Lines
	// HTTPListen configures HTTP, which serves Path at the address Listen. Token is a bearer token, and Cert and Key are
	// PEM files for TLS.
	HTTPListen = http.Listen
	// RedisStream configures Redis, which reads Stream from the server at URL. Field selects the field that becomes the
	// record's body. By default, the body has all fields as a JSON object.
	RedisStream = redis.Stream
	// RunProgram runs a program once, with its output going to stdout. Its type is
	//
	//	func(ctx context.Context, stdout *os.File, awaitOutput func() (stillOpen bool)) error
	//
	// After the program has exited, the function must call awaitOutput, which waits until the tap has read the remaining
	// output. stillOpen reports whether a leftover child process still holds stdout open.
	RunProgram = program.RunFunc
)

// File returns a tap that reads one file to its end.
func File(path string, cfg Config) (stream.Tap, error) { return read.NewFileTap(path, cfg) }

// Follow returns a tap that reads the lines of a file as they are written, and follows log rotation, like
// `tail -n +1 -F`.
func Follow(path string, cfg Config) (stream.Tap, error) { return read.NewFollowTap(path, cfg) }

// Glob returns a tap that reads the files that match the patterns.
func Glob(patterns []string, cfg Config) (stream.Tap, error) { return read.NewGlobTap(patterns, cfg) }

// Objects is like Glob, but reads objects from a store.
func Objects(store Store, patterns []string, cfg Config) (stream.Tap, error) {
	return read.NewObjectsTap(store, patterns, cfg)
}

// Stdin returns a tap that reads r once, and never closes it. Records that are not acked when the process exits are
// lost.
func Stdin(r io.Reader, cfg Config) (stream.Tap, error) { return text.Stdin(r, cfg) }

// Program returns a tap that reads the lines that a program prints. It restarts the program if that fails.
func Program(name string, run RunProgram, cfg Config) (stream.Tap, error) {
	return program.NewTap(name, run, cfg)
}

// Generate returns a tap that generates numbered lines.
func Generate(g Generated, cfg Config) (stream.Tap, error) { return generate.NewTap(g, cfg) }

// HTTP returns a tap that turns the body of each POST request into a record.
func HTTP(in HTTPListen, cfg Config) (stream.Tap, error) { return http.NewTap(in, cfg) }

// Redis returns a tap that turns each entry of a Redis stream into a record.
func Redis(in RedisStream, cfg Config) (stream.Tap, error) { return redis.NewTap(in, cfg) }
