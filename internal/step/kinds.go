package step

import (
	"context"
	"fmt"

	"weir/internal/base/keys"
	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
	"weir/internal/step/lookup"
	"weir/internal/step/parse"
	"weir/topology"
)

// Kinds is the table of steps. A new step is one file with its Kind, a row here, and a field of Settings.
var Kinds = []Kind{parseKind, jqKind, routeKind, lookupKind, aggregateKind, dedupeKind, goKind}

// Settings says what a step does: exactly one of JQ, Routes, Parse, Aggregate and Go is set. Its JSON is part of the program hash, so
// a new field needs omitempty.
type Settings struct {
	JQ        string          `json:",omitempty"` // a filter, whose outputs go on
	Raw       bool            `json:",omitempty"` // of JQ: strings go on as text, as with jq -r
	Routes    []Route         `json:",omitempty"` // the first that matches a line names its port
	Lookup    *lookup.Spec    `json:",omitempty"`
	Parse     *parse.Spec     `json:",omitempty"`
	Aggregate *aggregate.Spec `json:",omitempty"`
	Dedupe    *Dedupe         `json:",omitempty"`
	Go        string          `json:",omitempty"` // the name of Go code that the node's program has: see node.Funcs
}

// A Kind is a kind of step.
type Kind struct {
	Name string                   // the key of a role that selects it
	Keys func(*Settings) keys.Set // Name, and the keys that go beside it

	ReadsJSON bool      // It takes each line for a JSON document.
	UserCode  bool      // It is compiled into the user's program, so it cannot travel to other nodes.
	Stateful  bool      // It always runs as an operator.
	Ports     []string  // Lines may leave by these, which need no edge.
	Refuses   []Refusal // These keys of a role make no sense with it.

	isSet   func(*Settings) bool
	compile func(*Config) (newTaker func() taker, err error)
	operate func(*Config) (operator.Operator, error)
}

// A Refusal says why a step cannot have some keys, where a list of the roles that can would not help.
type Refusal struct {
	Keys []string
	Why  string
}

// KindOf returns the kind of a step, which may be nil. It returns the zero Kind if none is set.
func KindOf(s *Settings) Kind {
	for _, k := range Kinds {
		if s != nil && k.isSet(s) {
			k.ReadsJSON = k.ReadsJSON || s.Parse != nil && parsesJSON(s.Parse)
			if s.window() != nil {
				k.Ports = windowPorts
			}
			return k
		}
	}
	return Kind{}
}

// Logged returns the kind of a role in the cluster's log. It returns the zero Kind if the role is no step.
func Logged(r topology.Role) Kind {
	for _, k := range Kinds {
		if r.Settings[k.Name] != "" {
			return k
		}
	}
	return Kind{}
}

// taker is what a step does with a line. It belongs to one worker.
type taker interface {
	// take adds what comes of a line to the worker's outputs. After an error it has added nothing. ctx ends an endless filter.
	take(ctx context.Context, w *worker, line []byte) error
}

// tooLong is why a line fails whose output no record can hold.
func tooLong(size, recordMax int) error {
	return fmt.Errorf("its output has %d bytes, and a record at most %d: raise record-max", size, recordMax)
}
