package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/node/spec"
	"weir/stream"
	"weir/topology"
)

// Funcs has the Go code of a program by name. A role with `go: NAME` in a pipeline file runs the entry NAME. A [Lines] gets single
// lines. Any other Handler gets the records as they come, which may be blocks of lines.
type Funcs map[string]stream.Handler

// Lines is a function that gets each line without its newline, and calls emit for each line that it makes of it. Several goroutines
// call it at once. The line and emit are valid until it returns, and emit copies its argument.
//
// After an error or a panic the line is a dead letter, and what was emitted for it is dropped. After a [stream.Retry] the function gets
// the line again, as the role's attempts and backoff say.
type Lines func(ctx context.Context, line []byte, emit func(out []byte)) error

// Handle lets a Lines be an entry of Funcs. It always fails: [Assemble] makes the handler that calls the function.
func (Lines) Handle(context.Context, *stream.Batch) error {
	return &stream.ConfigError{Err: errors.New("a Lines is no Handler by itself: put it into Funcs, or use stream.Each")}
}

// funcFinder is Funcs as a field of AssembleOptions, which must stay comparable and so cannot hold a map.
type funcFinder interface {
	find(f *spec.File, role string) (stream.Handler, error)
}

// Check returns a *stream.ConfigError if a role of f is Go code that fs cannot serve.
func (fs Funcs) Check(f *spec.File) error {
	for _, role := range f.GoRoles() {
		if _, err := fs.find(f, role); err != nil {
			return fmt.Errorf("role %s: %w", role, err)
		}
	}
	return nil
}

// find returns the code of a role with the key go.
func (fs Funcs) find(f *spec.File, role string) (stream.Handler, error) {
	name := f.Roles[role].Step.Go
	refuse := func(format string, args ...any) (stream.Handler, error) {
		return nil, &stream.ConfigError{Err: fmt.Errorf(format, args...)}
	}
	switch {
	case len(fs) == 0:
		return refuse("this program has no Go function %s: run the file with a program that gives it to weir.Main", name)
	case fs[name] == nil:
		return refuse("this program has no Go function %s: it has %s", name, strings.Join(slices.Sorted(maps.Keys(fs)), ", "))
	}
	_, overLines := fs[name].(Lines)
	for _, e := range f.Pipeline.Index().Out(role) {
		if overLines && e.Port != "" && e.Port != topology.PortDead {
			return refuse("a function over lines has no port %s: it has dead", e.Port)
		}
	}
	return fs[name], nil
}
