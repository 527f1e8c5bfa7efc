package text

import (
	"maps"
	"sync"

	"weir/internal/fieldprune"
	"weir/stream"
)

// unprunedBytes is how much of an input always stays whole. A small input has nothing to gain, and steps take the samples for their
// warnings from the first lines.
const unprunedBytes = 64 << 10

// pruning is the part of a Config that WithPruning sets.
type pruning struct {
	gate   *fieldprune.Gate
	fields []string
}

// WithPruning returns the settings of a tap that marks its blocks while a gate is open. Marked rows of CSV need only these fields.
func WithPruning(c Config, gate *fieldprune.Gate, fields []string) Config {
	c.pruning = pruning{gate, fields}
	return c
}

// A marker marks the blocks of one reader, and tells the gate of their acks. A nil marker marks nothing.
type marker struct {
	gate    *fieldprune.Gate
	entered bool // The block that is being made has passed the gate.

	mu      sync.Mutex
	unacked map[string]bool // the positions of marked blocks
}

// newMarker returns nil for single lines and for pipes, where a block may wait long for its end.
func newMarker(c Config, r FramingRule) *marker {
	if c.pruning.gate == nil || r.Cut == FrameLines || r.Cut == FrameAvailableLines {
		return nil
	}
	return &marker{gate: c.pruning.gate, unacked: make(map[string]bool)}
}

// enter reports whether the next block, which has so many bytes before it, will be marked.
func (m *marker) enter(before int64) bool {
	if m == nil || before < unprunedBytes {
		return false
	}
	m.entered = m.entered || m.gate.Enter()
	return m.entered
}

// mark marks a block if it has entered.
func (m *marker) mark(out *stream.Out, at stream.Position) {
	if m == nil || !m.entered {
		return
	}
	m.entered = false
	setMark(out)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unacked[string(at)] = true
}

// setMark leaves the header that out had unchanged, since other records share it.
func setMark(out *stream.Out) {
	header := map[string]string{fieldprune.Header: "1"}
	maps.Copy(header, out.Header)
	out.Header = header
}

// done notes the ack of any block.
func (m *marker) done(at stream.Position) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.unacked[string(at)] {
		delete(m.unacked, string(at))
		m.gate.Leave()
	}
}

// close gives up the blocks that are not acked.
func (m *marker) close() {
	if m == nil {
		return
	}
	m.mark(new(stream.Out), nil) // A block may have entered without being finished.
	m.mu.Lock()
	defer m.mu.Unlock()
	for range m.unacked {
		m.gate.Leave()
	}
	clear(m.unacked)
}
