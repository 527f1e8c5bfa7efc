package check

import (
	"maps"
	"slices"
	"strings"
	"time"

	"weir/topology"
)

const (
	// maxDetectionDelay is how long a link may outlive its receiver. Heartbeats detect a dead node within 1.2 s, and
	// the rest allows for packet loss.
	maxDetectionDelay = 3 * time.Second
	// maxHandshakeTime is the longest time until the first heartbeat of a new link is answered. The handshake timeout
	// in stream/mux is this long, and a dead peer is detected only after the handshake.
	maxHandshakeTime = 3 * time.Second
	// maxStarvedDetectionDelay applies instead if a "starve" step affects either end of the link. Timeouts are then up
	// to 3.6 s longer.
	maxStarvedDetectionDelay = maxHandshakeTime + maxDetectionDelay + 4*time.Second
	// starvationRecoveryTime is how long after such a step the timeouts are normal again.
	starvationRecoveryTime = time.Minute
)

// detectionChecker checks failure detection in the history of a simulated run: senders must close their links to a dead or
// frozen node promptly, so that the records on those links go to other nodes.
//
// When a node fails, the checker schedules two checks: one for established links, and a later one for links that may
// still have been in their handshake. A sender without records in flight sends no heartbeats, and so cannot notice the
// failure. For a link that is empty at the failure, the allowed delay therefore counts from when its next record is sent.
//
// A link can be closed and opened again, and each opening is one incarnation of it, which this package calls a "life". A
// LifeID identifies an incarnation, Event.Life is the one that an event concerns, and History.Life looks up its two ends.
type detectionChecker struct {
	run *checkedRun
	// openedAt holds the open link incarnations of each receiver, with the time when each was opened.
	openedAt map[topology.NodeID]map[LifeID]time.Duration
	down     map[topology.NodeID]bool          // nodes that are dead or frozen
	failedAt map[topology.NodeID]time.Duration // when each node last died or froze
	inFlight map[LifeID]*inFlightRecords
	// establishedChecks and handshakeChecks queue the failures that are yet to be checked, oldest first.
	// handshakeChecks is for the links that were younger than maxHandshakeTime at the failure, and establishedChecks
	// for the others.
	establishedChecks []nodeFailure
	handshakeChecks   []nodeFailure
	starvedChecks     []nodeFailure                     // for the links that have a starved end
	starveSteps       map[topology.NodeID]int           // the number of active "starve" steps
	recoveredAt       map[topology.NodeID]time.Duration // when the timeouts for a starved node are normal again
}

// nodeFailure is the moment from which senders should notice that a node is dead or frozen.
type nodeFailure struct {
	node topology.NodeID
	at   time.Duration
	link LifeID // the only link to check, or 0 for all links to the node
}

// inFlightRecords holds the sequence numbers of the unacked records on a link.
type inFlightRecords struct {
	seqs       map[uint64]bool
	nonEmptyAt time.Duration // when the link last ceased to be empty
}

func newDetectionChecker(run *checkedRun) *detectionChecker {
	return &detectionChecker{
		run: run, openedAt: make(map[topology.NodeID]map[LifeID]time.Duration), down: make(map[topology.NodeID]bool),
		failedAt: make(map[topology.NodeID]time.Duration), inFlight: make(map[LifeID]*inFlightRecords),
		starveSteps: make(map[topology.NodeID]int), recoveredAt: make(map[topology.NodeID]time.Duration),
	}
}

func (c *detectionChecker) observe(e *Event) {
	c.checkDue(e.At)
	switch e.Kind {
	case EventKilled, EventFrozen:
		c.run.checkCounts["F3"]++ // Count this failure for the report, in which "F3" names the property checked here.
		c.down[e.Node] = true
		c.failedAt[e.Node] = e.At
		c.scheduleCheck(nodeFailure{node: e.Node, at: e.At})
	case EventThawed: // the frozen node runs again, so links to it may stay open
		delete(c.failedAt, e.Node)
		delete(c.down, e.Node)
		ofNode := func(f nodeFailure) bool { return f.node == e.Node }
		c.establishedChecks, c.handshakeChecks = slices.DeleteFunc(c.establishedChecks, ofNode), slices.DeleteFunc(c.handshakeChecks, ofNode)
		c.starvedChecks = slices.DeleteFunc(c.starvedChecks, ofNode)
	case EventFaultBegin, EventFaultEnd:
		c.trackStarvation(e)
	case EventStarted: // After a restart, forget the links that the node's previous process opened, since no event closes them.
		delete(c.down, e.Node)
		for _, links := range c.openedAt {
			maps.DeleteFunc(links, func(id LifeID, _ time.Duration) bool { return c.run.history.Life(id).Link.From == e.Node })
		}
	case EventLinkOpen:
		to := c.run.history.Life(e.Life).Link.To
		if c.openedAt[to] == nil {
			c.openedAt[to] = make(map[LifeID]time.Duration)
		}
		c.openedAt[to][e.Life], c.inFlight[e.Life] = e.At, &inFlightRecords{seqs: make(map[uint64]bool)}
	case EventSent:
		c.trackSent(e)
	case EventFreed, EventWithdrawn: // the records with sequence numbers in [e.N, e.M) were acked (freed), or removed without an ack
		if l := c.inFlight[e.Life]; l != nil {
			maps.DeleteFunc(l.seqs, func(seq uint64, _ bool) bool { return e.N <= seq && seq < e.M })
		}
	case EventLinkClose:
		delete(c.openedAt[c.run.history.Life(e.Life).Link.To], e.Life)
		delete(c.inFlight, e.Life)
	}
}

func (c *detectionChecker) scheduleCheck(f nodeFailure) {
	c.establishedChecks, c.handshakeChecks = append(c.establishedChecks, f), append(c.handshakeChecks, f)
	c.starvedChecks = append(c.starvedChecks, f)
}

func (c *detectionChecker) trackStarvation(e *Event) {
	switch {
	case !strings.HasPrefix(e.Text, "starve "):
	case e.Kind == EventFaultBegin:
		c.starveSteps[e.Node]++
	default:
		c.starveSteps[e.Node]--
		c.recoveredAt[e.Node] = e.At + starvationRecoveryTime
	}
}

func (c *detectionChecker) isStarved(id topology.NodeID, at time.Duration) bool {
	return c.starveSteps[id] > 0 || at < c.recoveredAt[id]
}

// trackSent adds the sequence numbers [e.N, e.M) to those in flight on a link. If the link was empty, and its receiver has
// failed since the link was opened, the sender only now gets a chance to notice. trackSent then schedules a check of that
// link, which counts from now.
func (c *detectionChecker) trackSent(e *Event) {
	l, to := c.inFlight[e.Life], c.run.history.Life(e.Life).Link.To
	if l == nil {
		return
	}
	if len(l.seqs) == 0 {
		l.nonEmptyAt = e.At
		if failedAt, ok := c.failedAt[to]; ok && c.openedAt[to][e.Life] <= failedAt {
			c.scheduleCheck(nodeFailure{to, e.At, e.Life})
		}
	}
	for seq := e.N; seq < e.M; seq++ {
		l.seqs[seq] = true
	}
}

// checkDue checks the failures whose detection deadline has passed. In each loop, age is how long a link had been open at
// the time of the failure.
func (c *detectionChecker) checkDue(now time.Duration) {
	for len(c.establishedChecks) > 0 && now > c.establishedChecks[0].at+maxDetectionDelay {
		c.checkLinksClosed(c.establishedChecks[0], maxDetectionDelay, func(age time.Duration) bool { return age >= maxHandshakeTime })
		c.establishedChecks = c.establishedChecks[1:]
	}
	for len(c.handshakeChecks) > 0 && now > c.handshakeChecks[0].at+maxHandshakeTime+maxDetectionDelay {
		c.checkLinksClosed(c.handshakeChecks[0], maxHandshakeTime+maxDetectionDelay,
			func(age time.Duration) bool { return age >= 0 && age < maxHandshakeTime })
		c.handshakeChecks = c.handshakeChecks[1:]
	}
	for len(c.starvedChecks) > 0 && now > c.starvedChecks[0].at+maxStarvedDetectionDelay {
		c.checkLinksClosed(c.starvedChecks[0], maxStarvedDetectionDelay, func(age time.Duration) bool { return age >= 0 })
		c.starvedChecks = c.starvedChecks[1:]
	}
}

// checkLinksClosed is called once allowedDelay has passed since a failure, and reports each link to the failed node that
// is still open. It considers only links that have a running sender, have had records in flight since the failure, and
// whose age at the failure satisfies ageMatches.
func (c *detectionChecker) checkLinksClosed(f nodeFailure, allowedDelay time.Duration, ageMatches func(age time.Duration) bool) {
	for id, opened := range c.openedAt[f.node] {
		from := c.run.history.Life(id).Link.From
		if c.down[from] || !ageMatches(f.at-opened) || f.link != 0 && f.link != id {
			continue
		}
		if starved := c.isStarved(from, f.at) || c.isStarved(f.node, f.at); starved != (allowedDelay == maxStarvedDetectionDelay) {
			continue // another check covers the link
		}
		if l := c.inFlight[id]; len(l.seqs) == 0 || l.nonEmptyAt > f.at {
			continue
		}
		c.run.report("F3", f.at+allowedDelay, eventFilter{links: []LifeID{id}, since: f.at},
			"%s is still there %v after its receiver fell silent", c.run.history.linkName(id), allowedDelay)
	}
}

func (c *detectionChecker) finish(now time.Duration) { c.checkDue(now) }
