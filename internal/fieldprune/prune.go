// Package fieldprune lets the roles at the start of a pipeline leave out the fields that no later step reads.
//
//	tap -> [parse] -> [select ...] -> a jq filter or an aggregate that reads known fields
//
// The tap marks the blocks that may be pruned, so every attempt at a block gives the same records. The first role that writes JSON
// prunes them, and the last step removes the mark. node/prune.go finds such chains. The package has no goroutines.
package fieldprune

import (
	"context"
	"slices"
	"sync"

	"weir/internal/base/fieldpath"
	"weir/internal/base/wait"
)

// Header marks a record whose lines may lack fields.
const Header = "weir-pruned"

// ExcerptBytes is how much of a line an error quotes where the line's number is not known. A pruned line keeps either that or its number.
const ExcerptBytes = 40

// HasAllFields reports whether a line of JSON has all the named members. A block is pruned only after such a line, because the warning
// about a misspelt field looks for a similar name among the others.
func HasAllFields(line []byte, names []string) bool {
	missing := slices.Clone(names)
	for member := range fieldpath.Members(line) {
		missing = slices.DeleteFunc(missing, func(name string) bool { return name == string(member) })
	}
	return len(missing) == 0
}

// A Gate counts the marked blocks of a tap that are not acked. It closes for good when somebody needs whole lines. It is safe for
// concurrent use.
type Gate struct {
	drained chan struct{} // It is closed once the gate is closed and no block is inside.

	mu     sync.Mutex
	inside int
	closed bool
	ends   map[string]int64 // see Extend; an entry for each pruned file of Parquet
}

// NewGate returns an open Gate.
func NewGate() *Gate { return &Gate{drained: make(chan struct{}), ends: make(map[string]int64)} }

// Enter reports whether another block may be marked. If so, Leave must follow.
func (g *Gate) Enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.inside++
	}
	return !g.closed
}

// Leave says that a marked block is acked or given up.
func (g *Gate) Leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inside--
	if g.closed && g.inside == 0 {
		close(g.drained)
	}
}

// Close keeps all further blocks whole.
func (g *Gate) Close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed && g.inside == 0 {
		close(g.drained)
	}
	g.closed = true
}

// Wait returns when the gate is closed and no marked block is in flight.
func (g *Gate) Wait(ctx context.Context) error { return wait.For(ctx, g.drained) }
