package check

import (
	"maps"
	"slices"
	"strings"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/failure/health"
	"weir/topology"
)

// A "break" is a fault of the simulator that makes a node fail every record. weir should blame such failures on the
// node, not on the records. In two cases it cannot, and may then turn a good record into a dead letter:
//
//   - An upstream node has no link to a healthy node, on which it could retry the record.
//   - The edge is keyed, and the broken node has failed too few different keys so far, or little more than its peers.
//
// brokenNodeTracker follows the broken nodes and the open links in order to recognize these cases. The checker that
// verifies why records became dead letters consults it, and does not report them as violations.
type brokenNodeTracker struct {
	history      *History
	activeBreaks map[topology.NodeID]int // by node: the number of active "break" faults
	// senderLinks and receiverLinks hold the open links as each end sees them. A LifeID identifies one incarnation of
	// a link, from its opening until it closes. Both maps are needed because records may still arrive after the sender
	// has closed a link.
	senderLinks   map[LifeID]topology.Link
	receiverLinks map[LifeID]topology.Link
	// unavoidableFailures holds the EventFailed events of the first case: when the node failed the record, one of the nodes
	// that send to it had no healthy node to use instead.
	unavoidableFailures map[*Event]bool
	// evidentOutages holds the EventFailed events in which a node fails a record again, after it has failed so many others
	// in a row that its breaker may no longer blame any.
	evidentOutages map[*Event]bool
	// failedRecords lists, by node, the numbers of the distinct records that it has failed since it last broke, in
	// order.
	failedRecords map[topology.NodeID][]uint64
	streaks       map[roleOnNode]failureStreak
}

// peerStreakPeriod is how long before a dead letter the failures of a peer may have hidden a broken node. Package health
// compares streaks that start 5 s apart, and the broken node's own streak may last as long again.
const peerStreakPeriod = 10 * time.Second

type roleOnNode struct {
	role string
	node topology.NodeID
}

// A failureStreak lists the distinct records whose first attempt a handler has failed since it last completed one. A call
// that started before the node broke still succeeds, and closes the breaker.
type failureStreak struct {
	completedBefore uint64
	records         []uint64
}

func newBrokenNodeTracker(h *History) *brokenNodeTracker {
	return &brokenNodeTracker{
		history: h, activeBreaks: make(map[topology.NodeID]int), senderLinks: make(map[LifeID]topology.Link), unavoidableFailures: make(map[*Event]bool),
		receiverLinks: make(map[LifeID]topology.Link), failedRecords: make(map[topology.NodeID][]uint64), evidentOutages: make(map[*Event]bool),
		streaks: make(map[roleOnNode]failureStreak),
	}
}

// observe updates the tracker with the next event of the history.
func (b *brokenNodeTracker) observe(e *Event) {
	// The Text of a fault event is the scenario's line for that fault.
	isBreak := strings.HasPrefix(e.Text, "break ")
	switch {
	case e.Kind == EventFaultBegin && isBreak:
		if b.activeBreaks[e.Node]++; b.activeBreaks[e.Node] == 1 {
			delete(b.failedRecords, e.Node)
		}
	case e.Kind == EventFaultEnd && isBreak:
		b.activeBreaks[e.Node] = max(b.activeBreaks[e.Node]-1, 0)
	case e.Kind == EventKilled, e.Kind == EventStopped:
		delete(b.activeBreaks, e.Node)
		maps.DeleteFunc(b.streaks, func(r roleOnNode, _ failureStreak) bool { return r.node == e.Node })
		maps.DeleteFunc(b.senderLinks, func(_ LifeID, l topology.Link) bool { return l.From == e.Node })
		maps.DeleteFunc(b.receiverLinks, func(_ LifeID, l topology.Link) bool { return l.From == e.Node || l.To == e.Node })
	case e.Kind == EventLinkAccept: // the receiver opens its end; history.Life looks up the link
		b.receiverLinks[e.Life] = b.history.Life(e.Life).Link
	case e.Kind == EventLinkEnd: // the receiver closes its end
		delete(b.receiverLinks, e.Life)
	case e.Kind == EventLinkOpen: // the sender opens its end
		b.senderLinks[e.Life] = b.history.Life(e.Life).Link
	case e.Kind == EventLinkClose: // the sender closes its end
		delete(b.senderLinks, e.Life)
	case e.Kind == EventFailed: // a handler has failed a record because its node is broken
		if !slices.Contains(b.failedRecords[e.Node], e.Record) {
			b.failedRecords[e.Node] = append(b.failedRecords[e.Node], e.Record)
		}
		b.extendStreak(e)
		for _, links := range []map[LifeID]topology.Link{b.senderLinks, b.receiverLinks} {
			for _, l := range links {
				if l.To == e.Node && !b.hasHealthyAlternative(l) {
					b.unavoidableFailures[e] = true
				}
			}
		}
	}
}

// extendStreak adds an EventFailed to the streak of its handler, and records whether the outage was evident by then.
func (b *brokenNodeTracker) extendStreak(failure *Event) {
	handler := roleOnNode{failure.Text, failure.Node}
	streak := b.streaks[handler]
	if streak.completedBefore != failure.M {
		streak = failureStreak{completedBefore: failure.M}
	}
	if failure.N == 1 && !slices.Contains(streak.records, failure.Record) {
		streak.records = append(streak.records, failure.Record)
	} else if len(streak.records) > 2*breaker.DefaultAfter { // Twice, because the breaker learns of a failure only after its batch.
		b.evidentOutages[failure] = true
	}
	b.streaks[handler] = streak
}

// failsLikePeer reports whether a dead letter on a keyed edge is acceptable because another node of the role has just
// failed several records too. weir then blames the records, and only the breaker protects them. The record must therefore
// be one of the first breaker.DefaultAfter that the broken node failed.
func (b *brokenNodeTracker) failsLikePeer(deadLetter *Event, numKeys uint64) bool {
	failed := b.failedRecords[deadLetter.Node]
	if numKeys == 0 || !slices.Contains(failed[:min(len(failed), breaker.DefaultAfter)], deadLetter.Record) {
		return false
	}
	retriedRecords := make(map[topology.NodeID]int)
	for _, e := range b.history.All {
		if e.At > deadLetter.At {
			break
		}
		isFirstRetry := e.Kind == EventHandled && e.N == 2
		isOnPeer := e.Text == deadLetter.Text && e.Node != deadLetter.Node
		if isFirstRetry && isOnPeer && deadLetter.At-e.At < peerStreakPeriod {
			retriedRecords[e.Node]++
		}
		if retriedRecords[e.Node] >= health.MinFailureStreak {
			return true
		}
	}
	return false
}

// tooFewKeysToDetect reports whether a dead letter is acceptable because weir could not yet tell that the node which
// created it was broken. On a keyed edge, weir blames a node only once it has failed three different keys
// (health.MinFailedKeys), since fewer are indistinguishable from bad records.
//
// The dead letter is accepted if the node's failures since it broke cover fewer than three keys, and if its record is one
// of the first two that the node failed. numKeys is the number of keys among which the simulated taps divide their
// records, or 0 if records have none.
func (b *brokenNodeTracker) tooFewKeysToDetect(deadLetter *Event, numKeys uint64) bool {
	failed := b.failedRecords[deadLetter.Node]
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
