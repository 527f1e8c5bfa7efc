package check

import (
	"cmp"
	"maps"
	"time"

	"weir/topology"
)

// attemptChecker checks retries and dead letters in the history of a simulated run. It verifies two properties, each of
// which has a short code under which its violations are reported:
//
//   - No record exceeds the attempt limit, and a record becomes a dead letter only with cause.
//   - A record that crashes its node takes down only a few nodes before quarantine stops it.
//
// The workload, which is the simulator's taps, handlers and sinks, plans in advance how often each record fails at each
// role. That plan is called the record's Fate. A good record is one that is planned to succeed in the end. Injected
// faults can use up its attempts too, so the checker also works out how many attempts the faults can account for.
//
// In the events about a record, Text is the role, N is the attempt, and Leaf identifies the record's path through the
// graph. The field Record identifies the record, and Record>>RecordBits is the index of its partition.
type attemptChecker struct {
	run *checkedRun
	// crashCounts counts, by record, the nodes that it has crashed since the last fault or since its partition was
	// last opened.
	crashCounts map[uint64]uint64
	openedAt    map[uint64]time.Duration // by partition index: when it was last opened
	crashedNode topology.NodeID          // the node that a record has just crashed, whose EventKilled is still to come
	replayed    map[uint64]bool          // records that a dead-letter replay has delivered
	brokenNodes *brokenNodeTracker       // tracks the broken nodes: those that a fault makes fail every record
}

func newAttemptChecker(run *checkedRun) *attemptChecker {
	return &attemptChecker{
		run: run, brokenNodes: newBrokenNodeTracker(run.history),
		crashCounts: make(map[uint64]uint64), openedAt: make(map[uint64]time.Duration), replayed: make(map[uint64]bool),
	}
}

func (c *attemptChecker) observe(e *Event) {
	c.brokenNodes.observe(e)
	limit := c.run.expect.Attempts
	switch e.Kind {
	case EventHandled, EventSunk: // a handler has received the record, or a sink has written it
		c.run.countCheckIf("I9", limit > 0)
		if limit > 0 && e.N > limit {
			c.run.report("I9", e.At, recordFilter(e.Record), "record %s is at attempt %d; the limit is %d", recordName(e.Record), e.N, limit)
		}
	case EventLetter: // the record has become a dead letter
		c.checkDeadLetter(e)
	case EventReplayed:
		c.replayed[e.Record] = true
	case EventCrashed:
		// A record may crash limit+2 nodes, because its first two crashes need not count as attempts. The first only makes
		// it a suspect, and at the second the node may have held other suspects too.
		c.crashedNode = e.Node
		if c.mayBeAbandonedCopy(c.lastReceipt(e)) {
			return
		}
		c.run.checkCounts["F24"]++
		if c.crashCounts[e.Record]++; limit > 0 && c.crashCounts[e.Record] > (limit+2)*c.upstreamCopies(e) {
			c.run.report("F24", e.At, recordFilter(e.Record), "record %s has ended %d nodes", recordName(e.Record), c.crashCounts[e.Record])
		}
	case EventOpened: // a tap has opened the partition, and its new reader counts attempts from zero
		c.openedAt[e.Record>>RecordBits] = e.At
		maps.DeleteFunc(c.crashCounts, func(record, _ uint64) bool { return record>>RecordBits == e.Record>>RecordBits })
	case EventFaultBegin, EventFaultEnd, EventFrozen, EventKilled, EventStopped: // attempt counts may be lost with a node
		// Start counting afresh, unless the event only reports the crash that has just been counted.
		if e.Kind != EventKilled || e.Node != c.crashedNode {
			clear(c.crashCounts)
		}
		c.crashedNode = ""
	}
}

// upstreamCopies returns how many times upstream roles had handled the record by the time of the crash, and at least
// 1. Each time yields a copy, and each copy goes through quarantine separately.
func (c *attemptChecker) upstreamCopies(crash *Event) (n uint64) {
	upstream := make(map[string]bool)
	for _, e := range c.run.history.All {
		switch {
		case e.Kind == EventLinkAccept && e.Node == crash.Node:
			// The crashed node receives on this link, so the role at the other end is upstream of it. A Life is one lifetime of a
			// link, from its opening to its close.
			upstream[c.run.history.Life(e.Life).Link.Edge.From] = true
		case e.Kind == EventHandled && e.Record == crash.Record && upstream[e.Text] && e.At <= crash.At:
			n++
		}
	}
	return max(n, 1)
}

// lastReceipt returns the event in which the crashed node last received the record that crashed it, or else the crash itself.
func (c *attemptChecker) lastReceipt(crash *Event) *Event {
	receipt := crash
	for _, e := range c.run.history.All {
		if e.At > crash.At {
			break
		}
		if e.Kind == EventHandled && e.Record == crash.Record && e.Node == crash.Node {
			receipt = e
		}
	}
	return receipt
}

// mayBeAbandonedCopy reports whether a handler may have received a copy of a record for which no sender waits any more. No
// quarantine learns of a crash by such a copy. There are two causes:
//
//   - The node already had the copy, perhaps in its queue, when a new reader opened the partition.
//   - The sender has closed the link to eject the node, and resends the record without waiting for the call.
//
// The copy is lost in the crash, so it excuses no crash of the node's next process.
func (c *attemptChecker) mayBeAbandonedCopy(receipt *Event) bool {
	openedAt := c.openedAt[receipt.Record>>RecordBits]
	links := c.possibleLinks(receipt)
	for _, usableAt := range links {
		if usableAt < openedAt {
			return true
		}
	}
	for _, e := range c.run.history.All {
		isEjection := e.Kind == EventLinkClose && e.N == 1
		if _, isPossible := links[e.Life]; isEjection && isPossible {
			return true
		}
	}
	return receipt.At < openedAt
}

// possibleLinks returns the links that may have delivered a record to a handler, each with the earliest time of that delivery.
func (c *attemptChecker) possibleLinks(receipt *Event) map[LifeID]time.Duration {
	firstHad := make(map[topology.NodeID]*Event) // by node: its first event about the record
	accepted := make(map[topology.NodeID]*Event) // by sender: its latest link to the handler's process
	for _, e := range c.run.history.All {
		if e == receipt {
			break
		}
		switch {
		case (e.Kind == EventRead || e.Kind == EventHandled) && e.Record == receipt.Record:
			firstHad[e.Node] = cmp.Or(firstHad[e.Node], e)
		case e.Kind == EventStarted && e.Node == receipt.Node:
			clear(accepted)
		case e.Kind == EventLinkAccept && e.Node == receipt.Node:
			if l := c.run.history.Life(e.Life).Link; l.Edge.To == receipt.Text {
				accepted[l.From] = e
			}
		}
	}
	links := make(map[LifeID]time.Duration)
	for sender, accept := range accepted {
		if had := firstHad[sender]; had != nil {
			links[accept.Life] = max(accept.At, had.At)
		}
	}
	return links
}

// checkDeadLetter checks that the record of an EventLetter deserved to become a dead letter, and that it had all its
// attempts first.
func (c *attemptChecker) checkDeadLetter(e *Event) {
	fate, ok := c.run.expect.plannedFate(e)
	switch {
	case !ok:
		return // the graph has no such path, which recordChecker reports
	case fate.AtOnce: // the handler declared the record poison on its first failure, so one attempt is enough
	// A replayed record may reach a whole-input role after the role's input has ended, when it can no longer be processed.
	case c.run.expect.Whole[e.Text] && c.replayed[e.Record]:
	// Two excuses apply on a keyed edge. The record may have taken the place of an earlier dead letter. Or its node is
	// broken, but weir blames the records: the node has failed too few keys, or a peer fails too. Keys counts distinct keys.
	case c.inheritsDeadLetter(e), c.brokenNodes.tooFewKeysToDetect(e, c.run.expect.Keys), c.brokenNodes.failsLikePeer(e, c.run.expect.Keys):
	// The record was not planned to fail every attempt (Hopeless), and faults do not explain all its attempts.
	case !fate.Hopeless() && c.justifiedAttempts(e, fate) < c.run.expect.Attempts:
		c.run.report("I9", e.At, recordFilter(e.Record), "record %s is a dead letter of %s, but its handler can handle it",
			recordName(e.Record), e.Text)
	case e.N < c.run.expect.Attempts:
		c.run.report("I9", e.At, recordFilter(e.Record), "record %s is a dead letter of %s at attempt %d of %d",
			recordName(e.Record), e.Text, e.N, c.run.expect.Attempts)
	}
}

// inheritsDeadLetter reports whether a record on a keyed edge became a dead letter only because it took the place of an
// earlier one. That happens as follows:
//
//  1. An upstream role emits two outputs for one input, and a node turns one of them into a dead letter.
//  2. The upstream role retries the input, and emits the two outputs in the opposite order.
//  3. The node recognizes its dead letter by the position among the records of the key, and not by the body. The other
//     output has that position this time, so it becomes a dead letter too.
func (c *attemptChecker) inheritsDeadLetter(deadLetter *Event) bool {
	swappable := false
	// Outcomes holds, for each tap, the tree of paths that its records take through the graph.
	for _, o := range c.run.expect.Outcomes {
		swappable = swappable || o.maySwap(deadLetter.Record, deadLetter.Leaf)
	}
	if !swappable || c.run.expect.Keys == 0 || deadLetter.N == 1 {
		return false
	}
	for _, e := range c.run.history.All {
		same := e.Kind == EventLetter && e.Record == deadLetter.Record && e.Node == deadLetter.Node && e.Text == deadLetter.Text
		if same && e.At < deadLetter.At && e.Leaf != deadLetter.Leaf {
			return true
		}
	}
	return false
}

// justifiedAttempts returns how many attempts may legitimately have been charged to a good record before it became a
// dead letter. The following count:
//
//   - failures that the workload planned;
//   - failures on a broken node, but only if no other node could take the record, and the outage was not yet evident;
//   - attempts that a fault made too slow;
//   - links that closed while they carried the record, except the first, which only makes the record a suspect. None
//     counts if another record of the role has caused the last loss, because the record must then have run alone.
func (c *attemptChecker) justifiedAttempts(deadLetter *Event, fate Fate) uint64 {
	var handledBy topology.NodeID // the node that currently has the record
	failed, timedOut, linksLost := 0, 0, 0
	var handledAt time.Duration
	crashedByOther := false // another record has crashed the node during the record's latest call
	for _, e := range c.run.history.All {
		if e.At > deadLetter.At {
			break
		}
		switch {
		case e.Kind == EventHandled && e.Record == deadLetter.Record && e.Text == deadLetter.Text:
			handledBy, handledAt, crashedByOther = e.Node, e.At, false
			if e.N <= uint64(fate.Fails) { // the workload plans the first fate.Fails attempts to fail
				failed++
			}
		case e.Kind == EventFailed && e.Record == deadLetter.Record && e.Text == deadLetter.Text: // the node is broken
			if e.N > uint64(fate.Fails) && c.brokenNodes.unavoidableFailures[e] && !(fate.Fails == 0 && e.N > 1 && c.brokenNodes.evidentOutages[e]) {
				failed++
			}
		case e.Kind == EventLate && e.Record == deadLetter.Record && e.Text == deadLetter.Text: // the handler was canceled
			timedOut++
		case e.Kind == EventCrashed && e.Node == handledBy && e.Record != deadLetter.Record:
			crashedByOther = c.lastReceipt(e).Text == deadLetter.Text
		case e.Kind == EventLinkClose && handledBy != "" && e.At >= handledAt:
			if l := c.run.history.Life(e.Life).Link; l.To == handledBy && l.Edge.To == deadLetter.Text {
				linksLost++
				handledBy = ""
			}
		}
	}
	if crashedByOther {
		linksLost = 0
	}
	return uint64(failed + timedOut + max(linksLost-1, 0))
}
