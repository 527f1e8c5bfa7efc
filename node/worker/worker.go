// Package worker runs external programs and HTTP endpoints as the roles of a Go program. docs/reference/programs.md
// describes what a program reads and prints in each mode.
package worker

import (
	"context"
	"os"

	"weir/internal/worker"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// Config specifies a program: either Exec, a program and its arguments, or Sh, a command for /bin/sh. The zero value of
// every other field selects its default.
//
//   - By default, each record starts a process. Line and Frame select the two modes of a long-running program instead.
//   - Function makes Exec a Python or JavaScript file, and requires Frame.
//   - Document treats records as JSON objects. Blocks declares that the lines of a record are independent.
//   - Dir, Env (as NAME=VALUE), Procs, Capacity, OK, Deadline, Attempts, RecordMax, Batch, Body and Accept are the keys of
//     those names in a pipeline file. InputPath, OutputFiles and NonIdempotent are `input: path`, `output: files` and
//     `idempotent: false`.
//   - Pipeline, Role and Node are passed to the program in its environment.
//   - SpillDir is where outputs beyond 64 MiB wait for Accept or Batch. Empty means the temporary directory.
//   - Log receives the program's stderr. Nil discards it.
//
// Only weir sets IgnoresPipeFailures, Slices, BeforeStart, Columns, Remember, WarnsOfReruns, SplitsOutput, GPUs,
// LibraryThreads, MaxMemory, BlockMax, Tombstones and LogAllStderr. For what they do, use node.Assemble with a pipeline file.
type Config = workerconfig.Config

// HTTPConfig specifies an endpoint by the URL, Method (default POST), Header and Timeout of its requests. The status codes
// in Dead make a record a dead letter, and those in Retry cause a later retry. Capacity is the number of concurrent
// requests. Body, Accept, Role, Document, Batch, NonIdempotent, Attempts, RecordMax and Log are as in Config.
//
// Only weir sets Tombstones, Remember, WarnsOfReruns and SendsCredential.
type HTTPConfig = workerconfig.HTTPConfig

// These types are parts of a configuration.
type (
	// Batch sends up to Lines lines together. A line waits at most Wait for its batch to fill.
	Batch = workerconfig.Batch
	// Document configures a role whose records are JSON objects, which must have the fields in Requires. Merge adds the
	// response to the object, instead of replacing it: in the field Under, or else field by field. With ProtectsFields, a
	// response that would change a field stops the run.
	Document = workerconfig.Document
	// Function selects the function or class called Name. Interpreter replaces python3 or node, Args is a JSON object of
	// keyword arguments, and Threads is the number of concurrent calls in a Python process.
	//
	// Only weir sets VariableArgs, Input, TakesValues, TakesJSON, Shipped, HasResultPort, SplitsFiles, CallerExplains,
	// StopsAtBug, ProjectDir and Reads.
	Function = workerconfig.Function
	// MergeConfig configures Merge. The parts are joined as the members of an Object, as the elements of an Array, or else as
	// texts with the separator Sep. With Conflict, two different changes of one member are an error. Lines merges blocks line
	// by line, into records of at most RecordMax bytes. With Tombstones, a Kafka message without a value is the result.
	MergeConfig = workerconfig.MergeConfig
)

// ExitError reports that the program called Name has failed. Code is its exit code, or -1 if Signal killed it. Last is the
// end of its stderr.
type ExitError = worker.ExitError

// New returns a handler that passes records to a program. If the program is missing, the error is a *stream.ConfigError.
func New(cfg Config) (stream.Handler, error) { return worker.New(cfg) }

// HTTP returns a handler that posts each record to an endpoint, and emits the response.
func HTTP(cfg HTTPConfig) (stream.Handler, error) { return worker.HTTP(cfg) }

// Merge returns a handler that combines the results which the branches of a fork have produced for one record.
func Merge(cfg MergeConfig) stream.Handler { return worker.Merge(cfg) }

// NewSink returns a sink that runs a program for each batch of records, which are its stdin. Exit code 0 acks them.
func NewSink(cfg Config) (stream.Sink, error) { return worker.NewSink(cfg) }

// Prints returns the function with which tap.Program runs a program.
func Prints(cfg Config) (func(ctx context.Context, stdout *os.File, awaitOutput func() (stillOpen bool)) error, error) {
	return worker.Prints(cfg)
}

// Reads returns the function with which a role of package whole runs a program over its input.
func Reads(cfg Config) (func(ctx context.Context, stdin, stdout *os.File) error, error) {
	return worker.Reads(cfg)
}
