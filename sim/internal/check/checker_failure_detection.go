package check

import (
	"maps"
	"slices"
	"strings"
	"time"

	"weir/topology"
)

const (
	// maxDetectionDelay is how long a link may outlive its receiver. Heartbeats detect a dead node within 1.2 s.
	maxDetectionDelay = 1500 * time.Millisecond
	// maxStarvedDetectionDelay applies instead if a "starve" step affects either end of the link. Timeouts are then up
	// to 3.6 s longer.
	maxStarvedDetectionDelay = 5 * time.Second
	// starvationRecoveryTime is how long after such a step the timeouts are normal again.
	starvationRecoveryTime = time.Minute
	// maxHandshakeTime is the longest time until the first heartbeat of a new link is answered. The handshake timeout
	// in stream/mux is this long, and a dead peer is detected only after the handshake.
	maxHandshakeTime = 3 * time.Second
)

// detectionChecker checks failure detection (property "F3"): senders must close their links to a dead or frozen node
// promptly, so that the records on those links go to other nodes.
//
// A sender without records in flight sends no heartbeats, and so cannot notice the failure. A link's deadline therefore
// starts once its receiver has failed and it has records in flight. The checker examines the deadline when either of
// those ends, when the link or its sender ends, or at the end of the run.
type detectionChecker struct {
	run         *checkedRun
	faults      *faultTracker
	links       map[LifeID]*watchedLink           // the open link incarnations
	starveSteps map[topology.NodeID]int           // the number of active "starve" steps
	recoveredAt map[topology.NodeID]time.Duration // when the timeouts for a starved node are normal again
}

// watchedLink is an open link incarnation, as its sender sees it.
type watchedLink struct {
	topology.Link
	id             LifeID
	openedAt       time.Duration
	inFlight       map[uint64]bool // the sequence numbers of its unacked records
	receiverFailed bool
	hasDeadline    bool
	silentSince    time.Duration // when the deadline started
}

func newDetectionChecker(run *checkedRun, faults *faultTracker) *detectionChecker {
	return &detectionChecker{
		run: run, faults: faults, links: make(map[LifeID]*watchedLink),
		starveSteps: make(map[topology.NodeID]int), recoveredAt: make(map[topology.NodeID]time.Duration),
	}
}

func (c *detectionChecker) observe(e *Event) {
	switch e.Kind {
	case EventKilled, EventStopped, EventFrozen, EventThawed:
		c.trackNode(e)
	case EventFaultBegin, EventFaultEnd:
		c.trackStarvation(e)
	case EventStarted: // No event closes the links that the node's previous process has opened.
		maps.DeleteFunc(c.links, func(_ LifeID, l *watchedLink) bool { return l.From == e.Node })
	case EventLinkOpen:
		link := c.run.history.Life(e.Life).Link
		c.links[e.Life] = &watchedLink{Link: link, id: e.Life, openedAt: e.At, inFlight: make(map[uint64]bool)}
	case EventSent, EventFreed, EventWithdrawn, EventLinkClose:
		if l := c.links[e.Life]; l != nil {
			c.trackLink(e, l)
		}
	}
}

func (c *detectionChecker) trackNode(e *Event) {
	for _, id := range slices.Sorted(maps.Keys(c.links)) {
		l := c.links[id]
		if l.To == e.Node && e.Kind != EventStopped {
			l.receiverFailed = e.Kind != EventThawed
		}
		c.updateDeadline(l, e.At)
	}
}

func (c *detectionChecker) trackLink(e *Event, l *watchedLink) {
	switch e.Kind {
	case EventSent:
		for seq := e.N; seq < e.M; seq++ {
			l.inFlight[seq] = true
		}
	case EventLinkClose:
		clear(l.inFlight)
		delete(c.links, l.id)
	default: // the records with sequence numbers in [e.N, e.M) were acked, or removed without an ack
		maps.DeleteFunc(l.inFlight, func(seq uint64, _ bool) bool { return e.N <= seq && seq < e.M })
	}
	c.updateDeadline(l, e.At)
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

// updateDeadline starts a link's deadline if its sender can now notice a failure, and checks it if that is over.
func (c *detectionChecker) updateDeadline(l *watchedLink, now time.Duration) {
	canNotice := l.receiverFailed && len(l.inFlight) > 0 && !c.faults.down[l.From]
	if canNotice && !l.hasDeadline {
		l.silentSince = now
	} else if !canNotice && l.hasDeadline {
		c.checkDeadline(l, now)
	}
	l.hasDeadline = canNotice
}

// checkDeadline reports a link that has stayed open until now, if that is too long.
func (c *detectionChecker) checkDeadline(l *watchedLink, now time.Duration) {
	limit := maxDetectionDelay
	if c.isStarved(l.From, l.silentSince) || c.isStarved(l.To, l.silentSince) {
		limit = maxStarvedDetectionDelay
	}
	if l.silentSince-l.openedAt < maxHandshakeTime {
		limit += maxHandshakeTime
	}
	limit = Conditions{RoundTrip: c.faults.worst.RoundTrip}.Extend(limit, deliveryExchanges)
	isLate, isClosed := now-l.silentSince > limit, c.links[l.id] == nil
	c.run.countCheckIf("F3", isLate || isClosed)
	if isLate {
		c.run.report("F3", now, eventFilter{links: []LifeID{l.id}, since: l.silentSince},
			"%s is still there %v after its receiver fell silent; the limit is %v", c.run.history.linkName(l.id), now-l.silentSince, limit)
	}
}

func (c *detectionChecker) finish(now time.Duration) {
	for _, id := range slices.Sorted(maps.Keys(c.links)) {
		if l := c.links[id]; l.hasDeadline {
			c.checkDeadline(l, now)
		}
	}
}
