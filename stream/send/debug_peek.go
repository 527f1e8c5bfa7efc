package send

import (
	"bytes"
	"errors"
	"slices"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/recordconv"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
	"weir/topology"
)

const (
	// maxPeekRecords is how many records a Peek buffers between two calls of Take.
	maxPeekRecords = 64
	// maxPeeksPerEdge limits the concurrent Peeks on one edge.
	maxPeeksPerEdge = 16
)

// A Peek samples the records that leave on one edge, so that a user can watch them. It skips records while its buffer is
// full, and never delays one.
type Peek struct {
	outlet *Outlet
	edge   *outboundEdge
	// forwardsToHook is set if the Peek serves a dry run, which needs all records. It then buffers nothing, and passes each
	// record, with its complete body, to the callback Hooks.Emitted.
	forwardsToHook bool

	// Protected by Outlet.mu.
	samples []datapath.Peeked
	skipped uint64
}

// Peek starts sampling the records of an edge, until Peek.Close is called. It returns ErrNoEdge if the outlet has no
// such edge, and ErrBusy if the edge has too many Peeks.
func (o *Outlet) Peek(edge topology.Edge) (*Peek, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.findEdgeLocked(edge)
	switch {
	case e == nil:
		return nil, o.noEdgeError(edge.Port)
	case len(e.peeks) == maxPeeksPerEdge:
		return nil, errTooManyPeeks
	}
	p := &Peek{outlet: o, edge: e}
	e.peeks = append(e.peeks, p)
	return p, nil
}

var errTooManyPeeks = errors.Join(stream.ErrBusy, errors.New("too many clients are already peeking at this edge"))

// Take returns the records sampled since the last Take, and the number of records that were skipped.
func (p *Peek) Take() (samples []datapath.Peeked, skipped uint64) {
	p.outlet.mu.Lock()
	defer p.outlet.mu.Unlock()
	samples, skipped = p.samples, p.skipped
	p.samples, p.skipped = nil, 0
	return samples, skipped
}

// Close stops the sampling.
func (p *Peek) Close() {
	p.outlet.mu.Lock()
	defer p.outlet.mu.Unlock()
	p.edge.peeks = slices.DeleteFunc(p.edge.peeks, func(other *Peek) bool { return other == p })
}

// sample copies a record into the buffer, unless that is full. The caller must hold Outlet.mu.
func (p *Peek) sample(r *wire.Record) {
	if len(p.samples) == maxPeekRecords {
		p.skipped++
		return
	}
	peeked, body := recordconv.ToPeeked(r)
	if !p.forwardsToHook {
		p.samples = append(p.samples, peeked)
	} else if seqpath.Path(r.SequencePath).TombstoneKind() == 0 { // skip tombstones, which the sequence path marks
		peeked.Body = bytes.Clone(body)
		p.outlet.cfg.Hooks.Emitted(p.edge.spec, peeked)
	}
}
