package spec

import (
	"weir/internal/base/glob"
	"weir/internal/base/shellcmd"
	"weir/internal/base/spellcheck"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/csv"
	"weir/internal/connector/file"
	"weir/internal/connector/file/write"
	"weir/internal/connector/generate"
	"weir/internal/connector/http"
	"weir/internal/connector/jobs"
	"weir/internal/connector/kafka"
	"weir/internal/connector/kinds"
	"weir/internal/connector/postgres"
	"weir/internal/connector/redis"
	"weir/internal/connector/s3"
	"weir/internal/connector/sqlite"
	"weir/internal/expr/parse"
	"weir/internal/step"
	"weir/internal/step/aggregate"
	"weir/node/worker"
)

// Settings of taps and sinks. These types are aliases of internal types, so each comment lists the fields that go doc
// cannot show. Unless a comment says otherwise, a field holds the pipeline file key of the same name, which
// docs/reference/connectors describes.
type (
	// Tap configures where records come from: one of File, Glob, Stdin, Generate, HTTP, Redis, S3, Kafka, Postgres,
	// Exec, Sh, Put (records from "weir put") and Jobs. Follow, FromEnd, UntilEnd and Watch control how files are read,
	// and Exclude lists the patterns of the files that a glob skips.
	//
	// Several fields control how input is converted to lines. CSV parses rows in a Dialect, Events joins log lines into
	// multi-line events, JSON emits the values at a path, and Columns selects columns of CSV or Parquet. Encoding is the
	// character encoding, and Hive adds columns from Hive-style directory names. Rows limits the rows of a slice, as
	// Role.Rows does. Deleted says what --update does with the results of input that no longer exists.
	// Other holds the settings of a connector that has no field of its own, and only a pipeline file can set it.
	Tap = kinds.Tap
	// Sink configures where records are written: one of File, Directory, Stdout, Discard, Result (back to a job's
	// submitter), Postgres, SQLite, Redis, HTTP, S3, Kafka, Exec and Sh. Append, Header, Rotate, Name, Time, Zone, CSV,
	// KeepFormulas, Columns, InputTypes and Hive control how files are written. Only a pipeline file can set Other, which is as in
	// Tap, and ByLine, which marks a sink that routes or encodes each line.
	Sink = kinds.Sink
	// Dialect describes a CSV format: the separator (Sep), the number of lines to Skip above the table, the character
	// Encoding, the column Names, the columns that are Numbers, their Decimal mark, and how Quotes are escaped. Ragged says
	// what to do with rows that have the wrong number of fields.
	Dialect = csv.Dialect
	// Endpoint holds the URL, Header, Timeout and Method of an HTTP request. Dead lists the statuses that make a record
	// a dead letter, and Retry lists those that cause a retry.
	Endpoint = http.Endpoint
	// Generate configures a tap that generates a number of Records of Size bytes each, at a Rate per second.
	Generate = generate.TapSettings
	// HTTPTap holds the address to Listen on, a Path, a Token, the files of its Cert and Key, and the request Headers
	// to forward.
	HTTPTap = http.TapSettings
	// JobsTap limits unfinished jobs by count (Max) and by size (Bytes), finished jobs by History, and the duration of
	// each job by Timeout. With Partial, a job that has any result counts as done, even if one of its branches failed.
	JobsTap = jobs.TapSettings
	// KafkaSASL holds a SASL Mechanism, a User and a Password.
	KafkaSASL = kafka.SASL
	// KafkaSink holds a KafkaTopic, and the Key of the messages to produce.
	KafkaSink = kafka.SinkSettings
	// KafkaTLS holds the files of a CA, and of the client's Cert and Key.
	KafkaTLS = kafka.TLS
	// KafkaTap holds a KafkaTopic or several Topics, and a consumer Group. It starts at the Latest record, or at the
	// time Since in Unix milliseconds. UntilEnd stops it at the current end of the topic, and Trim truncates a message
	// that is too large.
	KafkaTap = kafka.TapSettings
	// KafkaTopic holds the Brokers, the Topic, and the TLS and SASL settings for connecting.
	KafkaTopic = kafka.KafkaTopic
	// PostgresTable holds the URL of a database, a Table, its Columns, and the key columns for an Upsert.
	PostgresTable = postgres.SinkSettings
	// PostgresTap reads from the database at URL, either a Query or a Table ordered by the columns in Cursor. Poll is
	// the polling interval.
	PostgresTap = postgres.TapSettings
	// RedisStream holds the URL of a server, and a Stream that is trimmed to about MaxLen entries.
	RedisStream = redis.SinkSettings
	// RedisTap holds the URL of a server, a Stream, and the Field that becomes the body of a record.
	RedisTap = redis.TapSettings
	// Rotate starts a new file after Size bytes, or after the interval Every.
	Rotate = connector.Rotate
	// S3Sink holds an Address of the form s3://BUCKET/KEY.
	S3Sink = s3.SinkSettings
	// S3Tap holds the Patterns of the objects to read.
	S3Tap = s3.TapSettings
	// SQLiteTable holds the File of a database, a Table, its Columns, and the key columns for an Upsert.
	SQLiteTable = sqlite.SinkSettings
)

// Settings of steps and programs. docs/reference/steps.md describes their keys.
type (
	// Step configures a built-in step: one of JQ, Routes, Lookup, Parse, Aggregate, Dedupe and Go. With Raw, JQ emits
	// strings without JSON quoting. Other holds the settings of a step that has no field of its own, and only a pipeline
	// file can set it.
	Step = step.Settings
	// Route holds a Port, and the Filter that selects the lines which leave through it.
	Route = step.Route
	// LineFormat converts text to a JSON object, using a named Format, a Regex, or Fields separated by Sep. The text is
	// the line, or the field of the line that From names. Numbers lists the fields of the result that are numeric, and Zone
	// is the time zone of syslog timestamps.
	LineFormat = parse.Spec
	// Aggregate groups lines By some fields and optionally by a Window. Into lists the output fields to compute for each group.
	Aggregate = aggregate.Spec
	// AggregateField is one field of an aggregate's result rows, with its Name and the expression that computes it (Expr).
	AggregateField = aggregate.Field
	// AggregateWindow divides groups by the event Time of their lines, into either windows or sessions. Windows last for
	// Size, start at intervals of Step, and are aligned to the time Zone. Weeks aligns them to Mondays. Months and
	// StepMonths replace Size and Step for calendar months. A session ends after a Gap without lines.
	//
	// The other fields apply to unbounded input. Late is the allowed lateness of a line, and HasLate is true if it was
	// set. A partition that has been silent for the duration Idle no longer holds windows open.
	AggregateWindow = aggregate.Window

	Batch    = worker.Batch    // how many lines a program or an endpoint receives per call
	Document = worker.Document // how a role handles records that are JSON objects
)

// Values and errors.
type (
	URL         = connector.URL         // an address that is printed without its password
	Secret      = configkey.Secret      // a string that is never printed
	Pos         = configkey.Pos         // a position in a pipeline File, with Line and Col
	Error       = configkey.Error       // a problem at a Pos, described by the sentence Text
	NotYetError = configkey.NotYetError // a use of a planned feature (What) at a Pos, which this version does not implement
)

// Nearest returns the candidate that is most similar to word, or "" if none is close enough.
func Nearest(word string, candidates []string) string { return spellcheck.Nearest(word, candidates) }

// Literal returns a glob pattern that matches only path.
func Literal(path string) string { return glob.Quote(path) }

// CheckGlob returns an error if pattern is not a valid glob. The result is the same on every machine.
func CheckGlob(pattern string) error { return glob.Validate(pattern) }

// OwnStream reports whether each process that opens path gets its own stream, as with /dev/stdin.
func OwnStream(path string) bool { return file.IsPerProcessStream(path) }

// CheckFileName returns an error if name is not a valid template for the file names of a sink.
func CheckFileName(name string) error { return write.CheckFileName(name) }

// FillFileName parses the template for a sink's file names, and leaves it to the callbacks to build the result. It calls
// onPlaceholder for each placeholder in braces, and onText for the literal text between placeholders. It stops at the
// first error that onPlaceholder returns.
func FillFileName(name string, onPlaceholder func(string) error, onText func(string)) error {
	return write.WalkNameTemplate(name, onPlaceholder, onText)
}

// SplitObjectKey splits the template of an object key into the leading directories that do not depend on a record, and
// the rest.
func SplitObjectKey(key string) (prefix, name string) { return s3.SplitObjectKey(key) }

// DefaultOK returns the exit codes of a command that count as success by default, and so ack a record: 0, and also 1 for
// a program such as grep. The command is given as the argument list exec, or else as the shell script sh.
func DefaultOK(exec []string, sh string) []int { return shellcmd.DefaultOKCodes(exec, sh) }

// Unbuffered returns a hint on how to stop a command from buffering its output, such as "sed -u". It returns "" if the
// command is not known to buffer.
func Unbuffered(exec []string, sh string) string { return shellcmd.UnbufferedHint(exec, sh) }
