package check

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/health"
	"weir/topology"
)

// brokenNodeTracker tracks the nodes that a "break" fault makes fail every record, and whether their senders could
// send elsewhere. weir should blame such failures on the node, not on the records. attemptChecker uses the tracker to
// recognize the cases in which weir cannot do so, and may therefore turn a good record into a dead letter.
type brokenNodeTracker struct {
	history      *History
	activeBreaks map[topology.NodeID]int // by node: the number of active "break" faults
	// senderLinks and receiverLinks hold the open links as each end sees them, by link incarnation (LifeID). Both are
	// needed because records may still arrive after the sender has closed a link.
	senderLinks   map[LifeID]topology.Link
	receiverLinks map[LifeID]topology.Link
	// unavoidable holds the failure events on nodes for which a sender had no link to a healthy alternative.
	unavoidable map[*Event]bool
	// failed lists, by node, the distinct records that it has failed since it last broke, in order.
	failed map[topology.NodeID][]uint64
}

func newBrokenNodeTracker(h *History) *brokenNodeTracker {
	return &brokenNodeTracker{
		history: h, activeBreaks: make(map[topology.NodeID]int), senderLinks: make(map[LifeID]topology.Link), unavoidable: make(map[*Event]bool),
		receiverLinks: make(map[LifeID]topology.Link), failed: make(map[topology.NodeID][]uint64),
	}
}

// observe updates the tracker with the next event of the history.
func (b *brokenNodeTracker) observe(e *Event) {
	isBreak := strings.HasPrefix(e.Text, "break ")
	switch {
	case e.Kind == EventFaultBegin && isBreak:
		if b.activeBreaks[e.Node]++; b.activeBreaks[e.Node] == 1 {
			delete(b.failed, e.Node)
		}
	case e.Kind == EventFaultEnd && isBreak:
		b.activeBreaks[e.Node] = max(b.activeBreaks[e.Node]-1, 0)
	case e.Kind == EventKilled, e.Kind == EventStopped:
		delete(b.activeBreaks, e.Node)
		maps.DeleteFunc(b.senderLinks, func(_ LifeID, l topology.Link) bool { return l.From == e.Node })
		maps.DeleteFunc(b.receiverLinks, func(_ LifeID, l topology.Link) bool { return l.From == e.Node || l.To == e.Node })
	case e.Kind == EventLinkAccept:
		b.receiverLinks[e.Life] = b.history.Life(e.Life).Link
	case e.Kind == EventLinkEnd:
		delete(b.receiverLinks, e.Life)
	case e.Kind == EventLinkOpen:
		b.senderLinks[e.Life] = b.history.Life(e.Life).Link
	case e.Kind == EventLinkClose:
		delete(b.senderLinks, e.Life)
	case e.Kind == EventFailed:
		if !slices.Contains(b.failed[e.Node], e.Record) {
			b.failed[e.Node] = append(b.failed[e.Node], e.Record)
		}
		for _, links := range []map[LifeID]topology.Link{b.senderLinks, b.receiverLinks} {
			for _, l := range links {
				if l.To == e.Node && !b.hasHealthyAlternative(l) {
					b.unavoidable[e] = true
				}
			}
		}
	}
}

// tooFewKeysToDetect reports whether a dead letter is excused because weir could not yet tell that its node was
// broken. That is so if the record is one of the first two that the node failed, and the node's failures since it
// broke cover fewer than three keys (health.MinFailedKeys). Such a node is indistinguishable from two bad records.
func (b *brokenNodeTracker) tooFewKeysToDetect(deadLetter *Event, numKeys uint64) bool {
	failed := b.failed[deadLetter.Node]
	if numKeys == 0 || !slices.Contains(failed[:min(len(failed), health.MinFailedKeys-1)], deadLetter.Record) {
		return false
	}
	failedKeys := make(map[uint64]bool)
	for _, record := range failed {
		failedKeys[KeyOf(record, numKeys)] = true
	}
	return len(failedKeys) < health.MinFailedKeys
}

// hasHealthyAlternative reports whether the sender of l has an open link on the same edge to a node that is not broken.
func (b *brokenNodeTracker) hasHealthyAlternative(l topology.Link) bool {
	for _, other := range b.senderLinks {
		if other.From == l.From && other.Edge == l.Edge && b.activeBreaks[other.To] == 0 {
			return true
		}
	}
	return false
}
