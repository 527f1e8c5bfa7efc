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
	"weir/internal/step"
	"weir/internal/step/aggregate"
	"weir/internal/step/parse"
	"weir/node/worker"
)

// Taps and sinks. Each field holds the key of the same name in the pipeline file, and docs/reference/connectors describes these.
type (
	// Tap is where records come from: one of File, Glob, Stdin, Generate, HTTP, Redis, S3, Kafka, Postgres, Exec, Sh, Put and Jobs.
	// Follow, FromEnd, UntilEnd and Watch say how files are read. CSV with its Dialect, Events, JSON and Columns say how text becomes lines.
	// Encoding names its encoding, and Hive adds the columns of directories. Only a pipeline file sets Other.
	Tap = kinds.Tap
	// Sink is where records end: one of File, Directory, Stdout, Discard, Result, Postgres, SQLite, Redis, HTTP, S3, Kafka, Exec and Sh.
	// Append, Header, Rotate, Name, Time, Zone, CSV, KeepFormulas, Columns and Hive say how files are written. Only a pipeline file sets
	// Other and ByLine.
	Sink = kinds.Sink
	// Dialect describes a CSV by Sep, Skip, Encoding, Names, Numbers, Decimal, Quotes and Ragged.
	Dialect = csv.Dialect
	// Endpoint has the URL, Header, Timeout and Method of a request, and the statuses that make it Dead or ask for a Retry.
	Endpoint = http.Endpoint
	// Generate makes so many Records of Size bytes, at a Rate per second.
	Generate = generate.TapSettings
	// HTTPTap has the address to Listen on, a Path, a Token, the files of its Cert and Key, and the Headers that it passes on.
	HTTPTap = http.TapSettings
	// JobsTap limits the open jobs by Max and Bytes, the ended ones by History, and each by Timeout. Partial accepts part of a result.
	JobsTap = jobs.TapSettings
	// KafkaSASL has a Mechanism, a User and a Password.
	KafkaSASL = kafka.SASL
	// KafkaSink is a KafkaTopic, and the Key of its messages.
	KafkaSink = kafka.SinkSettings
	// KafkaTLS has the files of a CA, and of the client's Cert and Key.
	KafkaTLS = kafka.TLS
	// KafkaTap is a KafkaTopic or several Topics, and a Group. It begins at the Latest record or at the time Since, in Unix milliseconds.
	// UntilEnd stops it at the present end, and Trim cuts a message that is too large.
	KafkaTap = kafka.TapSettings
	// KafkaTopic has the Brokers, the Topic, and TLS and SASL to reach them.
	KafkaTopic = kafka.KafkaTopic
	// PostgresTable has the URL of a database, a Table, its Columns, and the columns of the key for an Upsert.
	PostgresTable = postgres.SinkSettings
	// PostgresTap reads from the database at URL a Query, or a Table by the columns of Cursor. Poll is the time between two looks.
	PostgresTap = postgres.TapSettings
	// RedisStream has the URL of a server, and a Stream that keeps about MaxLen entries.
	RedisStream = redis.SinkSettings
	// RedisTap has the URL of a server, a Stream, and the Field that is a record's body.
	RedisTap = redis.TapSettings
	// Rotate starts a new file after Size bytes, or after the time Every.
	Rotate = connector.Rotate
	// S3Sink has an Address, s3://BUCKET/KEY.
	S3Sink = s3.SinkSettings
	// S3Tap has the Patterns of its objects.
	S3Tap = s3.TapSettings
	// SQLiteTable is a PostgresTable with the File of a database in place of a URL: it has a Table, Columns and Upsert.
	SQLiteTable = sqlite.SinkSettings
)

// Steps and programs. docs/reference/steps.md describes their keys.
type (
	// Step is a built-in step: one of JQ, Routes, Lookup, Parse, Aggregate, Dedupe and Go. With Raw, JQ gives strings as text.
	// Only a pipeline file sets Other.
	Step = step.Settings
	// Route is a Port, and the Filter of the lines that leave by it.
	Route = step.Route
	// LineFormat makes a JSON object of a line, or of its field From: by a Format, a Regex, or Fields between Sep. Numbers names the
	// members that are numbers, and Zone is that of syslog's times.
	LineFormat = parse.Spec
	// Aggregate groups lines By some fields and perhaps a Window, and computes the fields Into for each group.
	Aggregate = aggregate.Spec
	// AggregateField is a member of an aggregate's rows, with its Name and its Expr.
	AggregateField = aggregate.Field
	// AggregateWindow divides groups by the Time of their lines: by Size and Step in a Zone, or by a Gap. Late and Idle are for input
	// that does not end, and HasLate says that Late was given. Weeks aligns them to Mondays, and Months and StepMonths follow the calendar.
	AggregateWindow = aggregate.Window

	Batch    = worker.Batch    // how many lines a program or an endpoint gets at once
	Document = worker.Document // what a role does with records that are JSON objects
)

// Values and errors.
type (
	URL         = connector.URL         // an address that is printed without its password
	Secret      = configkey.Secret      // a text that is never printed
	Pos         = configkey.Pos         // a place in a pipeline File: its Line and Col
	Error       = configkey.Error       // what is wrong at a Pos, in the sentence Text
	NotYetError = configkey.NotYetError // What the file asks for at a Pos is not in this version.
)

// Nearest returns the candidate that is most like word, or "".
func Nearest(word string, candidates []string) string { return spellcheck.Nearest(word, candidates) }

// Literal is a pattern of a glob that matches only this path.
func Literal(path string) string { return glob.Quote(path) }

// CheckGlob returns what is wrong with the pattern of a glob, on any machine.
func CheckGlob(pattern string) error { return glob.Validate(pattern) }

// OwnStream reports whether a path, such as /dev/stdin, is another stream in each process that opens it.
func OwnStream(path string) bool { return file.IsPerProcessStream(path) }

// CheckFileName returns what is wrong with the name of the files of a sink.
func CheckFileName(name string) error { return write.CheckFileName(name) }

// FillFileName calls word for what stands in braces in a name, until that returns an error, and text for what stands between.
func FillFileName(name string, word func(string) error, text func(string)) error {
	return write.WalkNameTemplate(name, word, text)
}

// SplitObjectKey returns the directories at the start of a key that no record names, and the rest.
func SplitObjectKey(key string) (prefix, name string) { return s3.SplitObjectKey(key) }

// DefaultOK returns the exit codes that ack by default: 0, and also 1 for a program such as grep.
func DefaultOK(exec []string, sh string) []int { return shellcmd.DefaultOKCodes(exec, sh) }

// Unbuffered returns what to write so that a command does not buffer its output, such as "sed -u"; "" if it is not known to buffer.
func Unbuffered(exec []string, sh string) string { return shellcmd.UnbufferedHint(exec, sh) }
