package node

import (
	"weir/internal/assemble"
	"weir/stream"
)

// Funcs maps names to Go code that roles can run. A role with `go: NAME` in a pipeline file runs the entry NAME. An
// entry of the function type [Lines] is called with one line at a time. Any other Handler receives the records as they
// arrive, and a record may be a block of several lines.
type Funcs map[string]stream.Handler

// Lines is a function that is called with each input line, without its newline, and calls emit for each output line.
// It is called concurrently from several goroutines. The line and emit are valid only until the function returns, and
// emit copies its argument.
//
// If the function returns an error or panics, the line becomes a dead letter, and the output emitted for it is
// dropped. If the error is a [stream.Retry], the line is retried according to the role's "attempts" and "backoff"
// keys in the pipeline file.
//
// Its type is func(ctx context.Context, line []byte, emit func(out []byte)) error.
type Lines = assemble.Lines
