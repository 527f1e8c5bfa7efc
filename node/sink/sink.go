// Package sink opens the places where records end, for Go programs. The implementations are below internal/connector.
//
// A store that is away, full or busy is a stream.Retry. A record that the store refuses is a stream.Poison. Any other error is a
// *stream.ConfigError of one sentence. No sink retries by itself.
package sink

import (
	"context"
	"io"
	"log/slog"

	"weir/internal/connector/file/write"
	"weir/internal/connector/http"
	"weir/internal/connector/postgres"
	"weir/internal/connector/redis"
	"weir/internal/connector/s3"
	"weir/internal/connector/sqlite"
	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/stream"
)

// The settings of the sinks. A nil Log discards what is logged.
type (
	// FileConfig needs the Path of a file, whose first line is Header if that is set. A fresh run appends to an existing file with Append,
	// and renames it to PATH.1 or the next free number with Keep. Hasty skips every sync. A nil Disk is the system's. Log gets the log.
	FileConfig = write.FileConfig
	// SeriesConfig needs a Path with {n}, a running number, or {date}, the day in UTC. Size limits a file in bytes, and Every in time.
	// If they are 0, only a Path with {date} rotates, daily. Header is the first line of each file. Log gets the log.
	SeriesConfig = write.SeriesConfig
	// DirectoryConfig needs the Path of a directory, and the Name of its files as spec.CheckFileName accepts it. Log gets the log.
	DirectoryConfig = write.DirectoryConfig
	// TableConfig names a Table and its Columns, by default one named body. Upsert names the columns of a unique key: a line then updates
	// the row of its key, and the progress is stored under Role, which is "pipeline/role". With Endless the sink waits for ever for a table
	// that takes no row, and otherwise for 5 minutes, or 30 s if it has never taken one. Log gets the log.
	TableConfig = table.Config
	// Column has a Name. It holds the record's Header of that name, or the line's field at the path JSON, such as a.b, or else the line.
	Column = table.Column
	// RedisConfig has the URL of a server and the name of a Stream, which keeps about MaxLen entries, or all for 0. Log gets the log.
	RedisConfig = redis.SinkConfig
	// S3Config needs an Address, s3://BUCKET/KEY. Each record is an object, unless the key has {n}: then an object starts with the line
	// Header and ends after Size bytes (128 MiB) or the time Every (a minute). Role tells sinks with one address apart. Log gets the log.
	S3Config = s3.SinkConfig
	// HTTPConfig has the URL, Method (POST), Header and Timeout (30 s) of a request. Ordered posts one record at a time. The statuses in
	// Dead make a dead letter, and those in Retry a later try. Attempts is the role's number of attempts.
	HTTPConfig = http.SinkConfig
)

// The file system of a file sink, and its errors.
type (
	Disk         = write.Disk         // A simulator may bring its own, with the methods Open, Rename, Remove and SyncDir.
	File         = write.File         // An open file of a Disk has ReadAt, WriteAt, Size, Truncate, Sync, Lock, Named and Close.
	DiskError    = write.DiskError    // The output at Path cannot be written, and Err says why.
	LockedError  = write.LockedError  // Another run has the output at Path.
	DamagedError = write.DamagedError // The compressed output at Path is whole only up to the byte Offset, and Err says why.
	ReaderGone   = write.ReaderGone   // The reader of the pipe called Name has ended.
)

// HeaderUnended marks a record after which a file and a Writer put no newline.
const HeaderUnended = write.HeaderNoNewline

// Unended returns the header of such a record.
func Unended() map[string]string { return write.NoNewlineHeader() }

// OpenFile opens or creates a file, and locks it until Close. A record that comes twice is written once.
func OpenFile(cfg FileConfig) (stream.Sink, error) { return write.OpenFile(cfg) }

// OpenSeries is OpenFile for files that rotate by size or time.
func OpenSeries(cfg SeriesConfig) (stream.Sink, error) { return write.OpenSeries(cfg) }

// OpenDirectory returns a sink that writes each record to a file of its own.
func OpenDirectory(cfg DirectoryConfig) (stream.Sink, error) { return write.OpenDirectory(cfg) }

// Writer returns a sink that writes to w, which errors call name. Close leaves w open.
func Writer(w io.Writer, name string) stream.Sink { return write.Writer(w, name) }

// Discard returns a sink that forgets each record.
func Discard() stream.Sink { return write.Discard() }

// DiskFailed returns the error of a Write to path: a stream.Retry if the disk is full, or else a *DiskError that stops the run.
func DiskFailed(path string, err error) error { return write.ClassifyDiskError(path, err) }

// Postgres returns a sink that makes each line a row of a table, and acks it when it is committed.
func Postgres(url, table string, columns ...Column) (stream.Sink, error) {
	return OpenPostgres(url, TableConfig{Table: table, Columns: columns})
}

// OpenPostgres is Postgres with all settings. It connects when the first record comes.
func OpenPostgres(url string, of TableConfig) (stream.Sink, error) { return postgres.NewSink(url, of) }

// SQLite is like Postgres, for the database in the file at path.
func SQLite(path, table string, columns ...Column) stream.Sink {
	return OpenSQLite(path, TableConfig{Table: table, Columns: columns})
}

// OpenSQLite is SQLite with all settings. It opens the file when the first record comes.
func OpenSQLite(path string, of TableConfig) stream.Sink { return sqlite.NewSink(path, of) }

// WarnMissing wraps s, and warns about columns that are NULL in most rows. The log may be nil.
func WarnMissing(s stream.Sink, columns []Column, log *slog.Logger) stream.Sink {
	return table.WarnOfNullColumns(s, columns, log)
}

// Redis returns a sink that appends each line to a stream of Redis, once.
func Redis(cfg RedisConfig) (stream.Sink, error) { return redis.NewSink(cfg) }

// S3 returns a sink that stores objects with the settings of the AWS_* variables and files.
func S3(cfg S3Config) (stream.Sink, error) { return s3.NewSink(cfg) }

// HTTP returns a sink that posts each record. A record that comes twice is posted twice, with the same Idempotency-Key.
func HTTP(cfg HTTPConfig) (stream.Sink, error) { return http.NewSink(cfg) }

// Func is a sink that calls do for each record. Header and body are lent. One goroutine calls do.
func Func(do func(header map[string]string, body []byte)) stream.Sink { return function{do: do} }

// DeadLetters is a sink for an edge that begins at the port dead. It calls do for each record, with the role that could not handle
// the record and the reason. The body is lent. One goroutine calls do.
func DeadLetters(do func(role, reason string, body []byte)) stream.Sink {
	return Func(func(header map[string]string, body []byte) {
		do(header[stream.HeaderRole], header[stream.HeaderReason], body)
	})
}

type function struct {
	store.NoDedup
	do func(header map[string]string, body []byte)
}

func (f function) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	for i := range rs {
		f.do(rs[i].Header, rs[i].Body)
	}
	return nil
}

func (function) Close() error { return nil }
