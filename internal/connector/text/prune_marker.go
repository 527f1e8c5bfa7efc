package text

import (
	"maps"
	"sync"

	"weir/internal/record/fieldprune"
	"weir/stream"
)

// unprunedPrefixBytes is how much of the start of an input is never pruned. To prune is to drop the fields that no later
// step reads. A small input has nothing to gain from that. Also, steps inspect the first lines in order to warn the user
// of likely mistakes, and need them complete.
const unprunedPrefixBytes = 64 << 10

// plainMark is the value of fieldprune.Header for a block that is not CSV.
const plainMark = "1"

// pruneConfig is the part of a reader's Config that WithPruning sets.
type pruneConfig struct {
	gate   *fieldprune.Gate // permits pruning until it is closed, and counts the prunable blocks in flight
	fields []string         // the fields that later steps read
}

// WithPruning returns c configured to mark blocks as prunable until gate is closed. A CSV reader also prunes such
// blocks itself: when it converts their rows to JSON, it may omit all but the given fields.
func WithPruning(c Config, gate *fieldprune.Gate, fields []string) Config {
	c.pruning = pruneConfig{gate, fields}
	return c
}

// A pruneMarker marks the blocks of one reader as prunable: the roles that process such a block may drop the fields
// that no later step reads. The mark is a header that the tap sets once. If each role decided for itself, a redelivered
// block could be pruned in one attempt and not in another, and so yield different records.
//
// Once something needs complete lines, such as a new edge, it closes the fieldprune.Gate and waits until no marked block
// is in flight. The gate therefore counts these blocks. The marker calls Enter before it marks a block, and Leave when
// that block is acked or the reader is closed. Enter fails on a closed gate, so no more blocks are marked.
//
// A nil *pruneMarker marks nothing.
type pruneMarker struct {
	gate             *fieldprune.Gate
	nextBlockEntered bool // Enter has succeeded for the block under construction, which is not yet marked.

	mu      sync.Mutex
	unacked map[string]bool // the positions of marked blocks in flight; protected by mu
}

// newPruneMarker returns nil if pruning is off, if records are single lines, or if the input is a pipe. A pipe may take
// a long time to complete a block, and that block would hold up whoever has closed the gate and is waiting on it.
func newPruneMarker(c Config, r FramingRule) *pruneMarker {
	// r.Cut is the framing. Pipes use FrameAvailableLines.
	if c.pruning.gate == nil || r.Cut == FrameLines || r.Cut == FrameAvailableLines {
		return nil
	}
	return &pruneMarker{gate: c.pruning.gate, unacked: make(map[string]bool)}
}

// tryEnterGate reports whether the next block, which follows bytesBefore bytes of input, will be marked.
func (m *pruneMarker) tryEnterGate(bytesBefore int64) bool {
	if m == nil || bytesBefore < unprunedPrefixBytes {
		return false
	}
	m.nextBlockEntered = m.nextBlockEntered || m.gate.Enter()
	return m.nextBlockEntered
}

// markIfEntered marks the block at pos if tryEnterGate succeeded for it.
func (m *pruneMarker) markIfEntered(out *stream.Out, pos stream.Position, mark string) {
	if m == nil || !m.nextBlockEntered {
		return
	}
	m.nextBlockEntered = false
	setPruneHeader(out, mark)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unacked[string(pos)] = true
}

// setPruneHeader adds fieldprune.Header to out. It copies the header map, because other records share that map.
func setPruneHeader(out *stream.Out, mark string) {
	header := map[string]string{fieldprune.Header: mark}
	maps.Copy(header, out.Header)
	out.Header = header
}

// onAck handles the ack of a block, whether or not it was marked.
func (m *pruneMarker) onAck(pos stream.Position) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.unacked[string(pos)] {
		delete(m.unacked, string(pos))
		m.gate.Leave()
	}
}

// close leaves the gate for every marked block that has not been acked.
func (m *pruneMarker) close() {
	if m == nil {
		return
	}
	// An unfinished block may have entered the gate. Add it to unacked, under an empty position, so that it leaves too.
	m.markIfEntered(new(stream.Out), nil, plainMark)
	m.mu.Lock()
	defer m.mu.Unlock()
	for range m.unacked {
		m.gate.Leave()
	}
	clear(m.unacked)
}
