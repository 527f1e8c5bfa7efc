package node

import (
	"weir/internal/assemble"
	"weir/node/spec"
	"weir/stream"
)

// Funcs has the Go code of a program by name. A role with `go: NAME` in a pipeline file runs the entry NAME. A [Lines] gets single
// lines. Any other Handler gets the records as they come, which may be blocks of lines.
type Funcs map[string]stream.Handler

// Lines is a function that gets each line without its newline, and calls emit for each line that it makes of it. Several goroutines
// call it at once. The line and emit are valid until it returns, and emit copies its argument.
//
// After an error or a panic the line is a dead letter, and what was emitted for it is dropped. After a [stream.Retry] the function gets
// the line again, as the role's attempts and backoff say.
//
// Its type is func(ctx context.Context, line []byte, emit func(out []byte)) error.
type Lines = assemble.Lines

// funcFinder is Funcs as a field of AssembleOptions, which must stay comparable and so cannot hold a map.
type funcFinder interface{ all() Funcs }

func (fs Funcs) all() Funcs { return fs }

// Check returns a *stream.ConfigError if a role of f is Go code that fs cannot serve.
func (fs Funcs) Check(f *spec.File) error { return assemble.CheckFuncs(AssembleOptions{}.plan(f), fs) }
