package check

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/health"
	"weir/topology"
)

// brokenNodes follows which nodes fail every record, and whether their senders have another choice.
type brokenNodes struct {
	h           *History
	breaks      map[topology.NodeID]int      // the faults that break each node now
	open        map[LifeID]topology.Link     // as their senders see them
	accepted    map[LifeID]topology.Link     // as their receivers see them: records may arrive after the sender has ended a link
	unavoidable map[*Event]bool              // failures on a node whose sender had no link to a sound one
	failed      map[topology.NodeID][]uint64 // the records that each node has failed since it last broke, in order
}

func newBrokenNodes(h *History) *brokenNodes {
	return &brokenNodes{
		h: h, breaks: make(map[topology.NodeID]int), open: make(map[LifeID]topology.Link), unavoidable: make(map[*Event]bool),
		accepted: make(map[LifeID]topology.Link), failed: make(map[topology.NodeID][]uint64),
	}
}

func (b *brokenNodes) see(e *Event) {
	breaks := strings.HasPrefix(e.Text, "break ")
	switch {
	case e.Kind == EventFaultBegin && breaks:
		if b.breaks[e.Node]++; b.breaks[e.Node] == 1 {
			delete(b.failed, e.Node)
		}
	case e.Kind == EventFaultEnd && breaks:
		b.breaks[e.Node] = max(b.breaks[e.Node]-1, 0)
	case e.Kind == EventKilled, e.Kind == EventStopped:
		delete(b.breaks, e.Node)
		maps.DeleteFunc(b.open, func(_ LifeID, l topology.Link) bool { return l.From == e.Node })
		maps.DeleteFunc(b.accepted, func(_ LifeID, l topology.Link) bool { return l.From == e.Node || l.To == e.Node })
	case e.Kind == EventLinkAccept:
		b.accepted[e.Life] = b.h.Life(e.Life).Link
	case e.Kind == EventLinkEnd:
		delete(b.accepted, e.Life)
	case e.Kind == EventLinkOpen:
		b.open[e.Life] = b.h.Life(e.Life).Link
	case e.Kind == EventLinkClose:
		delete(b.open, e.Life)
	case e.Kind == EventFailed:
		if !slices.Contains(b.failed[e.Node], e.Record) {
			b.failed[e.Node] = append(b.failed[e.Node], e.Record)
		}
		for _, links := range []map[LifeID]topology.Link{b.open, b.accepted} {
			for _, l := range links {
				if l.To == e.Node && !b.hasChoice(l) {
					b.unavoidable[e] = true
				}
			}
		}
	}
}

// lacksEvidence reports whether a dead letter is of the first two records that a broken node has failed, and the node has had fewer than
// three keys since. Nothing tells that from two bad records.
func (b *brokenNodes) lacksEvidence(letter *Event, keys uint64) bool {
	failed := b.failed[letter.Node]
	if keys == 0 || !slices.Contains(failed[:min(len(failed), health.MinFailedKeys-1)], letter.Record) {
		return false
	}
	had := make(map[uint64]bool)
	for _, record := range failed {
		had[KeyOf(record, keys)] = true
	}
	return len(had) < health.MinFailedKeys
}

// hasChoice reports whether the sender of a link has another one on that edge, to a node that is not broken.
func (b *brokenNodes) hasChoice(l topology.Link) bool {
	for _, other := range b.open {
		if other.From == l.From && other.Edge == l.Edge && b.breaks[other.To] == 0 {
			return true
		}
	}
	return false
}
