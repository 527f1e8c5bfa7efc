package assembly

import (
	"slices"

	"weir/stream/internal/acktrack"
	"weir/stream/internal/lineage"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// This file has what an inlet and its handler may ask of a group that has been delivered. The group no longer changes then, so
// none of this needs the inlet's lock.

// Parts returns all parts of the group, in order. The caller must not change them.
func (g *Group) Parts() []Part { return g.parts }

// DataParts returns the parts of a merged record, which exclude tombstones. The caller must not change them.
func (g *Group) DataParts() []Part { return g.dataParts }

// Bytes returns the memory that the parts need.
func (g *Group) Bytes() int { return g.bytes }

// RejectErr returns why the merged record must become a dead letter without a call, or nil.
func (g *Group) RejectErr() error { return g.rejectErr }

// StoredForkName returns the name under which the parts were stored for a replay, or "".
func (g *Group) StoredForkName() string { return g.storedForkName }

// Trackers returns the ack trackers of the redelivered duplicates and of all parts.
func (g *Group) Trackers() []*acktrack.Tracker {
	g.mu.Lock()
	trackers := slices.Clone(g.duplicates)
	g.mu.Unlock()
	for i := range g.parts {
		trackers = append(trackers, g.parts[i].Tracker)
	}
	return trackers
}

// Lineage returns the lineage of the merged record. If each branch delivered the fork's
// entire weight in one part, the merged record gets that weight. Otherwise it gets a weight that completes no result.
func (g *Group) Lineage() (l wire.Lineage) {
	parts := g.dataParts
	for i := range parts {
		switch other := parts[i].Record.Lineage; {
		case i == 0:
			l = other
		case other.Origin != l.Origin:
			return wire.Lineage{}
		case other.Share != l.Share:
			l.Share = lineage.IncompleteWeight
		}
		l.Redelivered = l.Redelivered || parts[i].Record.Lineage.Redelivered
	}
	return l
}

// ForkSize returns the size that the part's record had at its fork.
func (p *Part) ForkSize() seqpath.ForkSize { return p.elems.FindForkSize() }

// Branch returns the index of the part's branch among the edges on which the fork sent its copies.
func (p *Part) Branch() int {
	for elems := p.elems; len(elems) > 0; {
		var elem uint64
		if elem, elems = elems.Next(); !seqpath.IsDigest(elem) { // the first index after the fork numbers the branch
			return int(elem >> 2)
		}
	}
	return 0
}
