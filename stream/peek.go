package stream

import (
	"bytes"
	"errors"
	"maps"
	"slices"

	"weir/stream/wire"
	"weir/topology"
)

const (
	// peekRecordsMax is how many records a Peek keeps between two calls of Take, PeekBytesMax how many bytes of each
	// body. That is as much as a person reads, and too little to slow the records down.
	peekRecordsMax = 64
	PeekBytesMax   = 4 << 10
	// peeksMax is how many Peeks one edge may have at once.
	peeksMax = 16
)

// Peek shows records that go out on one edge; where there are many, some of them. It never delays a record.
type Peek struct {
	o      *Outlet
	e      *outEdge
	hooked bool // It gives each record to Hooks.Emitted, and keeps none.

	// The outlet's mu guards these.
	seen   []Peeked
	missed uint64
}

// Peeked is a record as a Peek saw it.
type Peeked struct {
	ID    ID // without Sum
	Out      // its Body is cut to PeekBytesMax
	Bytes int
}

// Peek starts to show the records of an edge, until Peek.Close. ErrNoEdge: the outlet has no such edge. ErrBusy: the edge has
// too many Peeks.
func (o *Outlet) Peek(edge topology.Edge) (*Peek, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.edgeLocked(edge)
	switch {
	case e == nil:
		return nil, o.noEdge(edge.Port)
	case len(e.peeks) == peeksMax:
		return nil, errPeeks
	}
	p := &Peek{o: o, e: e}
	e.peeks = append(e.peeks, p)
	return p, nil
}

var errPeeks = errors.Join(ErrBusy, errors.New("as many as may look at this edge already do"))

// Take returns the records seen since the last Take, and how many were missed.
func (p *Peek) Take() (seen []Peeked, missed uint64) {
	p.o.mu.Lock()
	defer p.o.mu.Unlock()
	seen, missed = p.seen, p.missed
	p.seen, p.missed = nil, 0
	return seen, missed
}

// Close ends the Peek.
func (p *Peek) Close() {
	p.o.mu.Lock()
	defer p.o.mu.Unlock()
	p.e.peeks = slices.DeleteFunc(p.e.peeks, func(x *Peek) bool { return x == p })
}

// see copies a record if there is room; the caller has the outlet's mu.
func (p *Peek) see(r *wire.Record) {
	if len(p.seen) == peekRecordsMax {
		p.missed++
		return
	}
	header := maps.Clone(r.Header)
	if delete(header, HeaderAt); len(header) == 0 {
		header = nil
	}
	seen := Peeked{
		ID:    ID{Source: r.Source, Gen: r.Gen, Seq: r.Seq, Path: r.Path},
		Out:   Out{Body: bytes.Clone(r.Body[:min(len(r.Body), PeekBytesMax)]), Key: bytes.Clone(r.Key), Header: header},
		Bytes: len(r.Body),
	}
	if !p.hooked {
		p.seen = append(p.seen, seen)
	} else if trail(r.Trail).tombstone() == 0 {
		seen.Body = bytes.Clone(r.Body)
		p.o.cfg.Hooks.Emitted(p.e.edge, seen)
	}
}
