package spec

import (
	"weir/internal/base/glob"
	"weir/internal/base/keys"
	"weir/internal/base/shell"
	"weir/internal/base/spell"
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

// Taps and sinks. Each connector declares its own settings, and these are their names for Go programs.
type (
	Tap  = kinds.Tap  // where records come from
	Sink = kinds.Sink // where records end

	Dialect       = csv.Dialect
	Endpoint      = http.Endpoint
	Generate      = generate.TapSettings
	HTTPTap       = http.TapSettings
	JobsTap       = jobs.TapSettings
	KafkaSASL     = kafka.SASL
	KafkaSink     = kafka.SinkSettings
	KafkaTLS      = kafka.TLS
	KafkaTap      = kafka.TapSettings
	KafkaTopic    = kafka.KafkaTopic
	PostgresTable = postgres.SinkSettings
	PostgresTap   = postgres.TapSettings
	RedisStream   = redis.SinkSettings
	RedisTap      = redis.TapSettings
	Rotate        = connector.Rotate
	S3Sink        = s3.SinkSettings
	S3Tap         = s3.TapSettings
	SQLiteTable   = sqlite.SinkSettings
)

// Steps and programs.
type (
	Step            = step.Settings    // a built-in step
	Route           = step.Route       // a port, and the filter of the lines that leave by it
	LineFormat      = parse.Spec       // how a line of text becomes a JSON object
	Aggregate       = aggregate.Spec   // how lines are grouped, and what is computed of each group
	AggregateField  = aggregate.Field  // a member of the rows of an Aggregate
	AggregateWindow = aggregate.Window // how an Aggregate divides its groups by time
	Batch           = worker.Batch     // how many lines a program or an endpoint gets at once
	Document        = worker.Document  // what a role does with records that are JSON objects
)

// Values and errors.
type (
	URL         = connector.URL    // an address that is printed without its password
	Secret      = keys.Secret      // a text that is never printed
	Pos         = keys.Pos         // a place in a pipeline file
	Error       = keys.Error       // what is wrong with a pipeline file, in a sentence
	NotYetError = keys.NotYetError // The file asks for what this version does not have.
)

// Nearest returns the candidate that is most like word, or "".
func Nearest(word string, candidates []string) string { return spell.Nearest(word, candidates) }

// Literal is a pattern of a glob that matches only this path.
func Literal(path string) string { return glob.Quote(path) }

// CheckGlob returns what is wrong with the pattern of a glob, on any machine.
func CheckGlob(pattern string) error { return glob.Check(pattern) }

// OwnStream reports whether a path, such as /dev/stdin, is another stream in each process that opens it.
func OwnStream(path string) bool { return file.OwnStream(path) }

// CheckFileName returns what is wrong with the name of the files of a sink.
func CheckFileName(name string) error { return write.CheckFileName(name) }

// FillFileName calls word for what stands in braces in a name, until that returns an error, and text for what stands between.
func FillFileName(name string, word func(string) error, text func(string)) error {
	return write.FillFileName(name, word, text)
}

// SplitObjectKey returns the directories at the start of a key that no record names, and the rest.
func SplitObjectKey(key string) (prefix, name string) { return s3.SplitObjectKey(key) }

// DefaultOK returns the exit codes that ack by default: 0, and also 1 for a program such as grep.
func DefaultOK(exec []string, sh string) []int { return shell.DefaultOK(exec, sh) }

// Unbuffered returns what to write so that a command does not buffer its output, such as "sed -u"; "" if it is not known to buffer.
func Unbuffered(exec []string, sh string) string { return shell.Unbuffered(exec, sh) }
