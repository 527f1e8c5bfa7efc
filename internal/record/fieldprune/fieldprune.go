// Package fieldprune lets the first roles of a pipeline omit the fields that no later step reads, an optimization also
// known as projection pushdown. It applies to chains of this form:
//
//	tap -> [parse] -> [select ...] -> a jq filter or an aggregate that reads known fields
//
// The work is divided as follows:
//
//  1. The tap marks the blocks that may be pruned. Pruning can be turned off while the pipeline runs, but the marker
//     travels with the block, so every attempt at a block produces the same records.
//  2. The first role that writes JSON prunes the marked blocks.
//  3. The last step of the chain removes the marker.
//
// internal/plan finds such chains. This package starts no goroutines.
package fieldprune

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"weir/internal/base/fieldpath"
	"weir/internal/base/wait"
)

// Header is the record header that marks a block whose lines may lack fields.
const Header = "weir-pruned"

// ExcerptBytes is how many leading bytes of a line an error message quotes. A message identifies a bad line by its number
// or, if that is unknown, by such a quotation. Pruning must not change messages, so a line without a number must keep
// these bytes.
const ExcerptBytes = 40

// HasAllFields reports whether a JSON line has all the named fields.
//
// Within a block, pruning starts only after a line that has all the fields that later steps read. Until such a line is
// found, one of those names may be a typo. The warning about a typo suggests a similar name among the line's other
// fields, and pruning would remove them.
func HasAllFields(line []byte, names []string) bool {
	missing := slices.Clone(names)
	for member := range fieldpath.Members(line) {
		missing = slices.DeleteFunc(missing, func(name string) bool { return name == string(member) })
	}
	return len(missing) == 0
}

// A Gate controls whether a tap may mark blocks for pruning, and counts the marked blocks that are not yet acked. It is
// closed permanently when something needs all fields again, such as a role that an edit has connected to the chain. It is
// safe for concurrent use.
type Gate struct {
	drained chan struct{}                 // closed once the gate is closed and inFlight is 0
	stored  atomic.Pointer[StoredColumns] // see Fix

	mu       sync.Mutex // protects the fields below
	inFlight int        // marked blocks that are not yet acked or abandoned
	closed   bool
	// prunedUntil serves taps that convert Parquet files to JSON lines, and prune by skipping columns. It maps each file to
	// the offset in that JSON text up to which columns are skipped. A file that is read again must be pruned identically, or
	// its offsets would change.
	prunedUntil map[string]int64
}

// NewGate returns an open Gate.
func NewGate() *Gate {
	return &Gate{drained: make(chan struct{}), prunedUntil: make(map[string]int64)}
}

// Enter reports whether another block may be marked for pruning, and if so counts it as in flight. The caller must then
// call Leave later.
func (g *Gate) Enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.inFlight++
	}
	return !g.closed
}

// Leave records that a marked block has been acked or abandoned.
func (g *Gate) Leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inFlight--
	if g.closed && g.inFlight == 0 {
		close(g.drained)
	}
}

// Close prevents any further blocks from being marked, unless the gate is fixed.
func (g *Gate) Close() {
	if g.Stored() != nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed && g.inFlight == 0 {
		close(g.drained)
	}
	g.closed = true
}

// Wait blocks until the gate is closed and no marked block is in flight, or until ctx is done.
func (g *Gate) Wait(ctx context.Context) error { return wait.For(ctx, g.drained) }
