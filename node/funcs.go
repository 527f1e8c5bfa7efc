package node

import "weir/stream"

// Funcs has the Go code of a program by name. A role with `go: NAME` in a pipeline file runs the entry NAME.
type Funcs map[string]stream.Handler

// funcFinder is Funcs as a field of AssembleOptions, which must stay comparable and so cannot hold a map.
type funcFinder interface {
	find(name string) stream.Handler
}

func (fs Funcs) find(name string) stream.Handler { return fs[name] }
