// Package sink provides sinks, the destinations of a pipeline's records, for Go programs. The implementations are in
// the packages below internal/connector.
//
// No sink retries by itself. Instead, the type of an error tells the caller what to do:
//
//   - A stream.Retry means that the destination is unreachable, full or busy.
//   - A stream.Poison means that the destination rejects a record.
//   - Any other error is a *stream.ConfigError with a one-sentence message.
package sink

import (
	"io"

	"weir/internal/connector/file/perrecord"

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

// These types configure the sinks. Where they have a Log, nil discards the log.
type (
	// FileConfig configures OpenFile. Path is required. Header, if set, becomes the file's first line.
	//
	// A run that starts from the beginning normally empties an existing file. If Append is set, it appends to the file instead.
	// If Keep is set, it first renames the file to PATH.1, or to the next free number.
	//
	// Setting Hasty skips every fsync. Disk is for the simulator, and stays nil. Log is the logger.
	FileConfig = write.FileConfig
	// SeriesConfig configures OpenSeries. Path must contain {n}, a sequence number, or {date}, the day in UTC. A file is
	// rotated after Size bytes or after the duration Every. If both are 0, a Path with {date} rotates daily, and any other
	// never does. Header is the first line of each file. Log is the logger.
	SeriesConfig = write.SeriesConfig
	// DirectoryConfig configures OpenDirectory. Path is the directory, and Name is the template for its file names, as
	// in a pipeline file. Both are required. Log is the logger.
	DirectoryConfig = perrecord.DirectoryConfig
	// TableConfig configures a database sink. It names a Table and its Columns, by default a single column named body.
	//
	// Upsert lists the columns of a unique key. Each line then updates the row with its key. Such a sink stores its dedup set
	// in a separate table, where Role, of the form "pipeline/role", tells it apart from other sinks. A replayed
	// dead letter does not overwrite a newer row.
	//
	// If the table rejects all rows, the sink keeps trying for 5 minutes, or for 30 s if the table has never accepted one. Set
	// Endless if the input is unbounded, and the sink keeps trying indefinitely. Log is the logger. InputTables, which may be nil,
	// describes the input, whose types a new Postgres table gets. Only weir sets Rows.
	TableConfig = table.Config
	// Column says where the table column called Name gets its value. If Header is set, the value is the record header of
	// that name. If JSON is set to a path such as a.b, it is that field of the line. Otherwise it is the entire line.
	Column = table.Column
	// RedisConfig configures Redis with the URL of a server and the name of a Stream. The stream is trimmed to about MaxLen
	// entries, unless that is 0. Log is the logger.
	RedisConfig = redis.SinkConfig
	// S3Config configures S3. Address is required, and has the form s3://BUCKET/KEY. Each record becomes an object, unless
	// the key contains {n}, a sequence number. In that case, an object collects many records. It starts with the line Header,
	// and is closed after Size bytes (default 128 MiB) or after the duration Every (default one minute). Role is a name that
	// distinguishes sinks that share an address. Log is the logger.
	S3Config = s3.SinkConfig
	// HTTPConfig configures HTTP with the URL, Method (default POST), Header and Timeout (default 30 s) of the requests. If
	// Ordered is set, the sink posts one record at a time. The status codes in Dead make the record a dead letter, and those in
	// Retry cause a later retry. Attempts is how often the role tries a record. If a failure could be the fault of either the
	// endpoint or the record, the sink blames the record only at the last attempt.
	HTTPConfig = http.SinkConfig
)

// OpenFile opens or creates a file, and locks it until Close. A record that is delivered twice is written once.
func OpenFile(cfg FileConfig) (stream.Sink, error) { return write.OpenFile(cfg) }

// OpenSeries is like OpenFile, but rotates files by size or by time.
func OpenSeries(cfg SeriesConfig) (stream.Sink, error) { return write.OpenSeries(cfg) }

// OpenDirectory returns a sink that writes each record to a separate file.
func OpenDirectory(cfg DirectoryConfig) (stream.Sink, error) { return perrecord.OpenDirectory(cfg) }

// Writer returns a sink that writes to w. Error messages refer to w by name. Close leaves w open.
func Writer(w io.Writer, name string) stream.Sink { return write.Writer(w, name) }

// Discard returns a sink that drops all records.
func Discard() stream.Sink { return write.Discard() }

// Postgres returns a sink that inserts each line as a row of a table, and acks it when it is committed.
func Postgres(url, table string, columns ...Column) (stream.Sink, error) {
	return OpenPostgres(url, TableConfig{Table: table, Columns: columns})
}

// OpenPostgres is like Postgres, but accepts all settings. It connects when the first record arrives.
func OpenPostgres(url string, cfg TableConfig) (stream.Sink, error) {
	return postgres.NewSink(url, cfg)
}

// SQLite is like Postgres, for the database in the file at path.
func SQLite(path, table string, columns ...Column) stream.Sink {
	return OpenSQLite(path, TableConfig{Table: table, Columns: columns})
}

// OpenSQLite is like SQLite, but accepts all settings. It opens the file when the first record arrives.
func OpenSQLite(path string, cfg TableConfig) stream.Sink { return sqlite.NewSink(path, cfg) }

// Redis returns a sink that appends each line to a Redis stream, exactly once.
func Redis(cfg RedisConfig) (stream.Sink, error) { return redis.NewSink(cfg) }

// S3 returns a sink that stores objects in S3. It is configured by the usual AWS_* variables and configuration files.
func S3(cfg S3Config) (stream.Sink, error) { return s3.NewSink(cfg) }

// HTTP returns a sink that posts each record. A record that is delivered twice is posted twice, with the same
// Idempotency-Key header.
func HTTP(cfg HTTPConfig) (stream.Sink, error) { return http.NewSink(cfg) }

// Func returns a sink that calls fn for each record, from a single goroutine. header and body are valid only during the
// call.
func Func(fn func(header map[string]string, body []byte)) stream.Sink { return store.FuncSink(fn) }

// DeadLetters returns a sink for an edge that starts at a role's "dead" port. It calls fn for each dead letter, from a
// single goroutine, with the role that could not handle the record and the reason. body is valid only during the call.
func DeadLetters(fn func(role, reason string, body []byte)) stream.Sink {
	return store.DeadLetterSink(fn)
}
